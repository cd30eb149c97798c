/* The work of a task, as in ../src/graph.rs and ../../harness/src/work.rs. */
#include <stdint.h>

static const uint64_t FACTOR = 0x9e3779b97f4a7c15;

void work(uint64_t number, uint64_t rounds, uint64_t words, uint64_t count, const uint64_t **inputs, uint64_t *output) {
    uint64_t state = number + 1;
    for (uint64_t input = 0; input < count; input++) {
        state *= FACTOR;
        for (uint64_t at = 0; at < words; at++) state += inputs[input][at];
    }
    while (rounds--) state = (state ^ state >> 29) * FACTOR;
    for (uint64_t at = 0; at < words; at++) output[at] = state;
}
