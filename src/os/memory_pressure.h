/* Connects the allocator's trimmer thread (memory.c) to the memory budget. */
#ifndef KL_OS_MEMORY_PRESSURE_H
#define KL_OS_MEMORY_PRESSURE_H

#include "base/budget.h"
#include "os/os.h"

/* Makes the allocator retain less freed memory while `budget` is under pressure. The budget must outlive the
 * trimmer. */
void kl_memory_trimmer_watch(struct kl_memory_trimmer *t, struct kl_budget *budget);
/* Returns the free pages of the heap to the operating system. */
void kl_memory_trim(void);

#endif
