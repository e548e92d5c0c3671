/* When a statement has had the writer long enough. */
#ifndef KL_ENGINE_DML_LENGTH_H
#define KL_ENGINE_DML_LENGTH_H

#include "engine/dml/dml.h"

/* KL_E_COSTLY: others wait for this writer, and the statement is one to run beside it. */
enum kl_rc kl__dml_check_length(const struct kl__writer *w, const struct kl_table *t, size_t rows, size_t bytes);

#endif
