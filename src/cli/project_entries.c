/* Computes the allowed statements that a script leaves, without a server. Only top-level statements count. */
#include "cli/project.h"
#include "sql/lex/lex.h"
#include "sql/lex/request_key.h"

#include <stdlib.h>

#define DECODED_MAX_BYTES (1 << 20) /* far above the server's limit on an entry */

struct parser {
    struct kl_lexer lexer;
    struct kl_tok t;
    struct kl_arena arena;
    char ns[128]; /* the namespace of unqualified names */
};

static void advance(struct parser *p) { kl_sql__scan(&p->lexer, &p->t); }

/* Consumes a word or a sign if it is next, and returns true if so. */
static bool consume(struct parser *p, const char *text) {
    bool found = kl_slice_ieq_str(p->t.text, text);
    if (found) {
        advance(p);
    }
    return found;
}

static struct kl_slice read_name(struct parser *p) {
    bool is_name = p->t.kind == KL_TOK_WORD || p->t.kind == KL_TOK_IDENT;
    struct kl_slice name = is_name ? kl_sql__name(&p->t, &p->arena) : kl_sql__tok_body(&p->t);
    advance(p);
    return name;
}

/* Consumes an optional IF [NOT] EXISTS and a name, and returns the qualified name. The caller frees it. */
static char *read_entry_name(struct parser *p) {
    if (consume(p, "if")) {
        consume(p, "not");
        consume(p, "exists");
    }
    struct kl_slice ns = kl_slice_str(p->ns), name = read_name(p);
    if (consume(p, ".")) {
        ns = name;
        name = read_name(p);
    }
    return kl_xprintf("%.*s.%.*s", KL_FMT(ns), KL_FMT(name));
}

static void entry_deinit(struct kl_allow_entry *e) {
    free(e->name);
    kl_buf_deinit(&e->exact);
    kl_buf_deinit(&e->collapsed);
}

/* Parses the rest of an ALLOW STATEMENT. */
static struct kl_allow_entry read_entry(struct parser *p) {
    struct kl_allow_entry e = {.name = read_entry_name(p)};
    bool is_transaction = false;
    for (; p->t.kind != KL_TOK_END && p->t.kind != KL_TOK_STRING && p->t.punct != ';'; advance(p)) {
        is_transaction |= kl_slice_ieq_str(p->t.text, "transaction");
        e.repeats |= kl_slice_ieq_str(p->t.text, "repeat");
    }

    struct kl_request_key exact, collapsed;
    struct kl_slice sql;
    kl_request_key_init(&exact, is_transaction);
    kl_request_key_init(&collapsed, is_transaction);
    while (p->t.kind == KL_TOK_STRING && kl_sql__string(&p->t, &p->arena, &sql) == KL_OK) {
        kl_request_key_add(&exact, sql);
        kl_request_key_validate(&exact, sql);
        kl_request_key_add_collapsed(&collapsed, sql, NULL);
        advance(p);
        consume(p, ",");
    }
    e.problem = exact.problem;
    kl_buf_append(&e.exact, e.name, strcspn(e.name, ".") + 1);
    kl_buf_slice(&e.collapsed, kl_buf_view(&e.exact));
    kl_buf_slice(&e.exact, kl_request_key_view(&exact));
    kl_buf_slice(&e.collapsed, kl_request_key_view(&collapsed));
    return e;
}

struct kl_allow_entry *kl_entries_named(const struct kl_entries *list, const char *name) {
    for (size_t i = 0; i < list->n; i++) {
        if (strcmp(list->all[i].name, name) == 0) {
            return &list->all[i];
        }
    }
    return NULL;
}

/* Applies the statement at the current token, if it changes the entries or the default namespace. */
static void apply_statement(struct kl_entries *list, struct parser *p) {
    if (consume(p, "allow") && consume(p, "statement")) {
        struct kl_allow_entry e = read_entry(p);
        if (kl_entries_named(list, e.name) != NULL) {
            entry_deinit(&e);
            return;
        }
        list->all = kl_xrealloc(list->all, (list->n + 1) * sizeof(*list->all));
        list->all[list->n++] = e;
    } else if (consume(p, "drop") && consume(p, "allowed") && consume(p, "statement")) {
        kl_autofree char *name = read_entry_name(p);
        struct kl_allow_entry *e = kl_entries_named(list, name);
        if (e != NULL) {
            entry_deinit(e);
            *e = list->all[--list->n];
        }
    } else if (consume(p, "use") || (consume(p, "set") && (consume(p, "search_path") || consume(p, "namespace")))) {
        while (consume(p, "namespace") || consume(p, "to") || consume(p, "=")) {
        }
        struct kl_slice ns = read_name(p);
        ns = kl_slice_eq_str(ns, "public") ? KL_S("default") : ns;
        snprintf(p->ns, sizeof(p->ns), "%.*s", KL_FMT(ns));
    }
}

void kl_entries_apply(struct kl_entries *list, struct kl_slice script) {
    struct parser p = {.ns = "default"};
    kl_sql__scan_init(&p.lexer, script);
    for (advance(&p); p.t.kind != KL_TOK_END; advance(&p)) {
        kl_arena_init(&p.arena, DECODED_MAX_BYTES);
        apply_statement(list, &p);
        kl_arena_deinit(&p.arena);
        while (p.t.kind != KL_TOK_END && p.t.punct != ';') {
            advance(&p);
        }
    }
}

bool kl_entries_match(const struct kl_entries *list, const struct kl_allow_entry *request, enum kl_entry_match how) {
    for (size_t i = 0; i < list->n; i++) {
        const struct kl_allow_entry *e = &list->all[i];
        if ((e->repeats || how == KL_MATCH_COLLAPSED) &&
            kl_slice_eq(kl_buf_view(&e->collapsed), kl_buf_view(&request->collapsed))) {
            return true;
        }
        if (how == KL_MATCH_EXACT && kl_slice_eq(kl_buf_view(&e->exact), kl_buf_view(&request->exact))) {
            return true;
        }
    }
    return false;
}

void kl_entries_deinit(struct kl_entries *list) {
    for (size_t i = 0; i < list->n; i++) {
        entry_deinit(&list->all[i]);
    }
    free(list->all);
    *list = (struct kl_entries){0};
}
