/* The recorder of the names in a stored definition: see uses.h. */
#include "sql/expr/uses.h"
#include "sql/expr/node.h"
#include "sql/lex/lex.h"

#include <stdlib.h>

#define USES_MAX 1000000

static __thread struct kl_uses *current;

static bool is_recording(void) { return current != NULL && current->n_pauses == 0; }

void kl_uses__start(struct kl_uses *uses, const struct kl_cat *cat, const char *ns) {
    KL_ASSERT(current == NULL);
    *uses = (struct kl_uses){.cat = cat, .ns = ns};
    kl_arena_init(&uses->strings, 0);
    current = uses;
}

/* Orders uses so that a `*` and the list of its columns yield the same sequence. Returns 0 for two records of the same
 * name in the text. */
static int compare_positions(const struct kl_use *a, const struct kl_use *b) {
    if (a->location != b->location) {
        return a->location < b->location ? -1 : 1;
    }
    if (a->location < 0) {
        return (a->order > b->order) - (a->order < b->order);
    }
    if (a->star_position != b->star_position) {
        return a->star_position < b->star_position ? -1 : 1;
    }
    return (int)a->kind - (int)b->kind;
}

static int compare_uses(const void *left, const void *right) {
    const struct kl_use *a = left, *b = right;
    int by_position = compare_positions(a, b);
    return by_position != 0 ? by_position : (a->order > b->order) - (a->order < b->order);
}

bool kl_uses__stop(void) {
    KL_ASSERT(is_recording());
    struct kl_uses *uses = current;
    current = NULL;
    if (uses->n > 0) {
        qsort(uses->items, uses->n, sizeof(*uses->items), compare_uses);
    }

    /* The binder can resolve a name several times, for example to try join orders. Its last attempt counts. */
    size_t n = 0;
    for (size_t i = 0; i < uses->n; i++) {
        if (i + 1 == uses->n || compare_positions(&uses->items[i], &uses->items[i + 1]) != 0) {
            uses->items[n++] = uses->items[i];
        }
    }
    uses->n = n;
    return !uses->is_full;
}

void kl_uses_deinit(struct kl_uses *uses) {
    free(uses->items);
    kl_arena_deinit(&uses->strings);
    *uses = (struct kl_uses){0};
}

bool kl_uses__is_active(void) { return current != NULL; }

bool kl_uses__may_inline(void) { return current == NULL || current->with_bodies; }

void kl_uses__pause(void) {
    if (current != NULL) {
        current->n_pauses++;
    }
}

void kl_uses__resume(void) {
    if (current != NULL) {
        KL_ASSERT(current->n_pauses > 0);
        current->n_pauses--;
    }
}

void kl_uses__enter_body(bool is_dependency) {
    if (current != NULL) {
        current->n_bodies++;
        current->n_pauses += !is_dependency && !current->with_bodies;
    }
}

void kl_uses__leave_body(bool is_dependency) {
    if (current != NULL) {
        current->n_bodies--;
        current->n_pauses -= !is_dependency && !current->with_bodies;
    }
}

static const char *copy_string(const char *s) {
    return s != NULL ? kl_arena_dup(&current->strings, kl_slice_str(s)).ptr : "";
}

void kl_uses__add(const struct kl_use *use) {
    if (!is_recording()) {
        return;
    }
    struct kl_use copy = *use;
    copy.name = copy_string(use->name);
    copy.qualifier = copy_string(use->qualifier);
    copy.signature = copy_string(use->signature);
    copy.location = current->n_bodies > 0 ? -1 : use->location;
    copy.order = current->n;
    if (copy.name == NULL || copy.qualifier == NULL || copy.signature == NULL || current->n == USES_MAX) {
        current->is_full = true;
        return;
    }

    KL_GROW(current->items, current->cap, current->n + 1);
    current->items[current->n++] = copy;
}

void kl_uses__add_column(const struct kl_table *t, int col, int location) {
    if (!is_recording() || col < 0) {
        return;
    }
    const struct kl_column *c = &t->cols[col];
    kl_uses__add(&(struct kl_use){.kind = KL_USE_COLUMN,
        .location = location,
        .name = c->name,
        .table = t,
        .column = c,
        .type_id = c->type.labels != NULL ? c->type.labels->created_us : 0});
}

void kl_uses__add_view_depth(unsigned depth) {
    if (current != NULL) {
        current->view_depth = KL_MAX(current->view_depth, depth);
    }
}

/* ---- string literals ---- */

static struct kl_use *find_literal(const struct kl_expr *e) {
    for (size_t i = is_recording() && kl_expr__is_const(e) ? current->n : 0; i > 0; i--) {
        if (current->items[i - 1].literal == e) {
            return &current->items[i - 1];
        }
    }
    return NULL;
}

void kl_uses__mark_label(const struct kl_expr *e, const struct kl_user_type *type) {
    struct kl_use *use = type != NULL ? find_literal(e) : NULL;
    if (use != NULL && kl_enum_position(type, kl_slice_str(use->name)) >= 0) {
        use->kind = KL_USE_LABEL;
        use->type_id = type->created_us;
    }
}

void kl_uses__mark_timestamp(const struct kl_expr *e, struct kl_type type) {
    uint8_t id = kl_type_scalar(type).id;
    struct kl_use *use = id == KL_T_TIMESTAMP || id == KL_T_DATETIME ? find_literal(e) : NULL;
    if (use != NULL) {
        use->timestamp_type = kl_type_unmodified(type);
    }
}

/* Converts the use of a string to the use of the sequence that it names, if there is one. */
static void resolve_sequence(struct kl_use *use) {
    struct kl_slice ns = kl_slice_str(current->ns);
    struct kl_lexer lexer;
    struct kl_tok token;
    kl_sql__scan_init(&lexer, kl_slice_str(use->name));
    kl_sql__scan(&lexer, &token);
    while (kl_sql__scan_punct(&lexer, '.')) {
        ns = kl_cat_resolve_namespace(current->cat, kl_sql__tok_body(&token));
        kl_sql__scan(&lexer, &token);
    }

    struct kl_table *t;
    use->column = kl_cat_sequence(current->cat, ns, kl_sql__tok_body(&token), &t);
    if (use->column != NULL) {
        use->kind = KL_USE_SEQUENCE;
        use->table = t;
    }
}

void kl_uses__mark_sequence(const struct kl_expr *e) {
    struct kl_use *use = find_literal(e);
    if (use != NULL) {
        resolve_sequence(use);
    }
}

void kl_uses__add_sequence(const char *name) {
    struct kl_use use = {.kind = KL_USE_STRING, .location = -1, .name = name};
    if (is_recording()) {
        resolve_sequence(&use);
        kl_uses__add(&use);
    }
}
