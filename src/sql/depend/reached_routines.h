/* Binds the statements of the functions and triggers that a request reaches, without running them. The binder leaves
 * those statements to the moment at which they run, so a schema change can break them unnoticed.
 *
 * An object serves one catalog snapshot and one thread at a time. It binds each routine once for all its requests. */
#ifndef KL_SQL_DEPEND_REACHED_ROUTINES_H
#define KL_SQL_DEPEND_REACHED_ROUTINES_H

#include "sql/plan/plan.h"

struct kl_reached_routines;
/* Returns a new object, which the caller frees. */
struct kl_reached_routines *kl_reached_routines_new(void);
/* Frees the object. */
void kl_reached_routines_free(struct kl_reached_routines *r);

/* Starts a request. Until kl_reached_routines_end, it reaches every routine that this thread compiles. */
void kl_reached_routines_begin(struct kl_reached_routines *r);
/* Adds the triggers that the foreign keys of a plan's table can fire. */
void kl_reached_routines_add_cascades(
    struct kl_reached_routines *r, const struct kl_sql_ctx *ctx, const struct kl_plan *p);
/* Ends the request, and appends a JSON array with an element [finding, routine, text] for each of these findings:
 *
 *   error      a statement cannot be bound, and `text` is the message
 *   variable   `text` is the name of a variable that a column of the same name would hide without an error
 *   hidden     a column does hide that variable */
void kl_reached_routines_end(struct kl_reached_routines *r, struct kl_buf *out);

#endif
