/* Determines which columns of the row, and whether any aggregate or window results, an expression reads. See
 * slots.h. */
#include "sql/expr/slots.h"
#include "sql/expr/node.h"

size_t kl_expr_slots_read(const struct kl_expr *e) {
    size_t n = e->kind == KL_EXPR_KIND_SLOT ? e->index + 1u : 0;
    for (uint32_t i = 0; i < e->n_args; i++) {
        size_t of_arg = kl_expr_slots_read(e->args[i]);
        n = KL_MAX(n, of_arg);
    }
    return n;
}

bool kl_expr_reads_results(const struct kl_expr *e) {
    bool reads = e->kind == KL_EXPR_KIND_RESULT;
    for (uint32_t i = 0; !reads && i < e->n_args; i++) {
        reads = kl_expr_reads_results(e->args[i]);
    }
    return reads;
}
