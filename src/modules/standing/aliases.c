/* Relates the outputs of a query to the columns of its table, so that an erasure can remove their values. Any
 * thread. */
#include "catalog/redaction.h"
#include "modules/standing/internal.h"
#include "sql/expr/slots.h"

void kl__standing_list_aliases(struct kl__standing_query *q) {
    const struct kl_table *t = q->bound.plan->table;
    const struct kl_select *s = q->bound.plan->select;
    for (size_t i = 0; t->type == KL_TABLE_SHARED && !q->is_grouped && i < s->n_output; i++) {
        size_t start = q->aliases.len;
        bool is_alias = false;
        kl_buf_lstr(&q->aliases, s->cols[i].name);
        for (size_t slot = 0; slot < s->n_slots; slot++) {
            if (s->slots[slot] >= 0 && kl_expr_reads_slot(s->output[i], slot)) {
                const struct kl_column *c = &t->cols[s->slots[slot]];
                kl_buf_varint(&q->aliases, c->id);
                is_alias |= !kl_slice_eq_str(s->cols[i].name, c->name);
            }
        }
        kl_buf_varint(&q->aliases, 0);
        if (!is_alias) {
            q->aliases.len = start;
        }
    }
}

void kl__standing_keep_key(
    const struct kl_table *t, struct kl_slice aliases, struct kl_slice columns, struct kl_buf *out) {
    kl_auto_buf object = {0};
    size_t start = out->len;
    kl_buf_slice(&object, columns);
    kl_buf_puts(&object, "\"\":null}");
    kl_redact_json(&(struct kl_redaction){.extent = KL_REDACT_ROW, .table = t}, aliases, kl_buf_view(&object), out);
    if (!out->failed) {
        out->len--;
        kl_buf_puts(out, out->len > start + 1 ? "," : "");
    }
}
