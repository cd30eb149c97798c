/* OpenMPI's side of Figure 12a. The arguments are pairs of bytes and repetitions. For each pair, it prints the median time in
 * milliseconds of the slowest rank. The first run does not count. */
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>

static int ascending(const void *a, const void *b) {
    double difference = *(const double *)a - *(const double *)b;
    return (difference > 0) - (difference < 0);
}

int main(int argc, char **argv) {
    int rank;
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    for (int pair = 1; pair + 1 < argc; pair += 2) {
        int len = atol(argv[pair]) / sizeof(float), repetitions = atoi(argv[pair + 1]);
        float *values = malloc(len * sizeof(float));
        double *times = malloc(repetitions * sizeof(double));
        if (!values || !times) MPI_Abort(MPI_COMM_WORLD, 1);
        for (int at = 0; at < len; at++) values[at] = 1;
        MPI_Allreduce(MPI_IN_PLACE, values, len, MPI_FLOAT, MPI_SUM, MPI_COMM_WORLD);
        for (int run = 0; run < repetitions; run++) {
            MPI_Barrier(MPI_COMM_WORLD);
            double began = MPI_Wtime();
            MPI_Allreduce(MPI_IN_PLACE, values, len, MPI_FLOAT, MPI_SUM, MPI_COMM_WORLD);
            times[run] = (MPI_Wtime() - began) * 1e3;
        }
        MPI_Allreduce(MPI_IN_PLACE, times, repetitions, MPI_DOUBLE, MPI_MAX, MPI_COMM_WORLD);
        qsort(times, repetitions, sizeof(double), ascending);
        if (rank == 0) printf("%f\n", (times[(repetitions - 1) / 2] + times[repetitions / 2]) / 2);
        free(values);
        free(times);
    }
    MPI_Finalize();
}
