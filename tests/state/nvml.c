// A stand-in for NVIDIA's management library. It lists three devices, of which a cgroup hides the second.
// A process uses 3 GiB and 40 % of the first device while the folder $MOCK_GPU has a file that is named by its id.

#include <dirent.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { SUCCESS = 0, NO_PERMISSION = 4, NOT_FOUND = 6, INSUFFICIENT_SIZE = 7, PROCESSES_MAX = 5 };
typedef unsigned long long u64;
typedef const char *Device;
struct Memory { unsigned version; u64 total, reserved, free, used; };
struct Process { unsigned pid; u64 memory; unsigned gpu_instance, compute_instance; };
struct Sample { unsigned pid; u64 time; unsigned load, memory, encoder, decoder; };

static const Device DEVICES[] = {"GPU-aaaa", "GPU-hidden", "GPU-cccc"};
static const u64 PROCESS_BYTES = 3ULL << 30;

static unsigned users(Device device, unsigned pids[PROCESSES_MAX]) {
    DIR *folder = device == DEVICES[0] ? opendir(getenv("MOCK_GPU")) : NULL;
    if (!folder) return 0;
    unsigned count = 0;
    for (struct dirent *file; count < PROCESSES_MAX && (file = readdir(folder));)
        if (atoi(file->d_name) > 0) pids[count++] = atoi(file->d_name);
    closedir(folder);
    return count;
}

int nvmlInit_v2(void) { return SUCCESS; }
int nvmlDeviceGetCount_v2(unsigned *count) { *count = 3; return SUCCESS; }
int nvmlDeviceGetName(Device device, char *name, unsigned size) { snprintf(name, size, "Mock G1 (80GB)"); return SUCCESS; }
int nvmlDeviceGetUUID(Device device, char *uuid, unsigned size) { snprintf(uuid, size, "%s", device); return SUCCESS; }

int nvmlDeviceGetHandleByIndex_v2(unsigned index, Device *device) {
    *device = DEVICES[index];
    return index == 1 ? NO_PERMISSION : SUCCESS;
}

int nvmlDeviceGetHandleByUUID(const char *uuid, Device *device) {
    *device = strcmp(uuid, DEVICES[0]) ? DEVICES[2] : DEVICES[0];
    return SUCCESS;
}

int nvmlDeviceGetMemoryInfo_v2(Device device, struct Memory *memory) {
    unsigned pids[PROCESSES_MAX];
    memory->total = 80ULL << 30;
    memory->used = users(device, pids) * PROCESS_BYTES;
    return SUCCESS;
}

int nvmlDeviceGetUtilizationRates(Device device, unsigned rates[2]) {
    unsigned pids[PROCESSES_MAX];
    rates[0] = 40 * users(device, pids);
    return SUCCESS;
}

int nvmlDeviceGetComputeRunningProcesses_v3(Device device, unsigned *count, struct Process *processes) {
    unsigned pids[PROCESSES_MAX], room = *count;
    *count = users(device, pids);
    if (*count > room) return INSUFFICIENT_SIZE;
    for (unsigned at = 0; at < *count; at++) processes[at] = (struct Process){pids[at], PROCESS_BYTES};
    return SUCCESS;
}

int nvmlDeviceGetProcessUtilization(Device device, struct Sample *samples, unsigned *count, u64 since) {
    unsigned pids[PROCESSES_MAX], room = *count;
    *count = users(device, pids);
    if (*count == 0) return NOT_FOUND;
    if (*count > room) return INSUFFICIENT_SIZE;
    for (unsigned at = 0; at < *count; at++) samples[at] = (struct Sample){pids[at], since + 1, 40};
    return SUCCESS;
}
