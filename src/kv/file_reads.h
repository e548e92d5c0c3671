/* Lets env.cc count the reads of table files, because C++ cannot include steps.h. */
#ifndef KL_KV_FILE_READS_H
#define KL_KV_FILE_READS_H

#include <stddef.h>

#ifdef __cplusplus
extern "C" {
#endif

/* Adds a read of this many bytes to the thread's meter. */
void kl_kv__count_file_read(size_t bytes);

#ifdef __cplusplus
}
#endif

#endif
