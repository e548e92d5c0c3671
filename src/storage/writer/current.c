/* The writer of the calling thread. It has its own file, so that the files that writer.c calls can assert it. */
#include "storage/writer/writer.h"

static __thread struct kl__writer *current_writer;

struct kl__writer *kl__writer_current(void) {
    return current_writer;
}
void kl__writer_set_current(struct kl__writer *w) { current_writer = w; }
