/* Runs the graph in each given file with MPI. A rank has a fixed part of each row, and exchanges outputs after each row. */
#include <inttypes.h>
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>

#include "kernel.c"

typedef struct {
    double place;
    uint64_t rounds, *output;
    int rank, count, *inputs, readers;
    /* For each rank, whether one of its tasks reads this one. */
    char *is_read_by;
} Task;

static int me, ranks;

static Task *load(const char *path, int *length, int *bytes) {
    FILE *file = fopen(path, "r");
    if (!file || fscanf(file, "%d %d", length, bytes) != 2) abort();
    Task *tasks = calloc(*length, sizeof *tasks);
    for (Task *task = tasks; task < tasks + *length; task++) {
        if (fscanf(file, "%lf %" SCNu64 " %d", &task->place, &task->rounds, &task->count) != 3) abort();
        task->rank = task->place * ranks;
        task->inputs = calloc(task->count, sizeof(int));
        task->is_read_by = calloc(ranks, 1);
        for (int *input = task->inputs; input < task->inputs + task->count; input++) {
            if (fscanf(file, "%d", input) != 1) abort();
            tasks[*input].readers++;
            tasks[*input].is_read_by[task->rank] = 1;
        }
    }
    fclose(file);
    return tasks;
}

/* Returns this rank's part of the result. */
static uint64_t run_row(Task *tasks, int first, int end, int bytes) {
    MPI_Request requests[(end - first) * ranks];
    int open = 0;
    uint64_t result = 0;
    for (Task *task = tasks + first; task < tasks + end; task++) {
        if (task->rank == me || task->is_read_by[me]) task->output = malloc(bytes);
        if (task->rank != me && task->is_read_by[me])
            MPI_Irecv(task->output, bytes, MPI_BYTE, task->rank, 0, MPI_COMM_WORLD, &requests[open++]);
    }
    for (Task *task = tasks + first; task < tasks + end; task++) {
        if (task->rank != me) continue;
        const uint64_t *inputs[task->count + 1];
        for (int at = 0; at < task->count; at++) inputs[at] = tasks[task->inputs[at]].output;
        work(task - tasks, task->rounds, bytes / 8, task->count, inputs, task->output);
        if (!task->readers) result ^= task->output[0];
        for (int rank = 0; rank < ranks; rank++)
            if (rank != me && task->is_read_by[rank])
                MPI_Isend(task->output, bytes, MPI_BYTE, rank, 0, MPI_COMM_WORLD, &requests[open++]);
    }
    MPI_Waitall(open, requests, MPI_STATUSES_IGNORE);
    return result;
}

int main(int count, char **files) {
    MPI_Init(&count, &files);
    MPI_Comm_rank(MPI_COMM_WORLD, &me);
    MPI_Comm_size(MPI_COMM_WORLD, &ranks);
    while (*++files) {
        int length, bytes, freed = 0;
        Task *tasks = load(*files, &length, &bytes);
        uint64_t part = 0, result;
        MPI_Barrier(MPI_COMM_WORLD);
        double began = MPI_Wtime();
        for (int first = 0, end = 1; first < length; first = end++) {
            while (end < length && tasks[end].place > 0) end++;
            part ^= run_row(tasks, first, end, bytes);
            while (freed < (end < length ? first : length)) free(tasks[freed++].output);
        }
        MPI_Reduce(&part, &result, 1, MPI_UINT64_T, MPI_BXOR, 0, MPI_COMM_WORLD);
        if (me == 0) printf("%.9f %" PRIu64 "\n", MPI_Wtime() - began, result);
        for (int at = 0; at < length; at++) free(tasks[at].inputs), free(tasks[at].is_read_by);
        free(tasks);
    }
    return MPI_Finalize();
}
