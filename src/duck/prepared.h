/* Control over an instance's cache of prepared statements. */
#ifndef KL_DUCK_PREPARED_H
#define KL_DUCK_PREPARED_H

#include "duck/duck.h"

/* Closes the files that a query's cached statement keeps open. The statement is prepared again for its next run. */
void kl_duck_close_files(struct kl_duck *d, const struct kl_duck_query *q);

#endif
