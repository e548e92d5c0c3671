/* The native functions that DuckDB runs too: all of func.def but those that DuckDB has itself. For each
 * there is one function of DuckDB's per combination of argument types, named after both
 * ("kl_n_lpad_tit": lpad of text, bigint, text). The printer (duck_print_native.c) asks for the name that
 * fits a call.
 *
 * Made once a process, never changed. */
#include "sql/duckdb/duck_print_internal.h"

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

#define MAX_NATIVES 1000

/* Names for which DuckDB has a function of its own. */
static const char *const own[] = {
#define SCALAR(name, min, max, print) #name,
#define SETOF(name, min, max, print)
#define AGGREGATE(name, min, max, print)
#define WINDOW(name, min, max, print)
#define PRINTED(name, min, max, fn)
#define SPECIAL(name, fn)
#include "sql/duckdb/duck_functions.def"
};

static struct kl_duck_native *natives;
static size_t n_natives;

static bool has_own(const char *name) {
    for (size_t i = 0; i < KL_LEN(own); i++) {
        if (strcmp(own[i], name) == 0) {
            return true;
        }
    }
    return false;
}

/* ---- letters that stand for one type each ---- */

/* In DuckDB, a tsquery is plain text. */
struct kl_type kl_dp__letter_type(char letter) {
    struct kl_type t = kl_func__type(letter);
    if (letter == '0') {
        return (struct kl_type){.id = KL_T_DECIMAL, .precision = 38};
    }
    return t.id == KL_T_TEXT ? KL_TYPE(TEXT) : t;
}

/* An argument of this letter comes in these types. */
static const char *choices_of(char letter) {
    switch (letter) {
    case 'j':
    case 'a':
        return "t";
    case 'Q':
    case 'q':
        return "Q";
    case 'y':
        return "B";
    case 'c':
        return "c";
    case 'k':
        return "ti";
    case 's':
        return "Dsz";
    case 'D': /* a decimal */
        return NULL;
    default: {
        struct kl_type t = kl_func__type(letter);
        return t.id == KL_T_NULL || t.id == KL_T_DECIMAL ? NULL : kl_type_ops(t.id)->letter;
    }
    }
}

char kl_dp__choice(char letter, struct kl_type t) {
    const char *all = choices_of(letter);
    switch (letter) {
    case 'k':
        return kl_type_is_integer(t.id) ? 'i' : 't';
    case 's':
        return t.id == KL_T_DATE ? 'D' : t.id == KL_T_DATETIME ? 'z' : 's';
    default:
        return all ? all[0] : '\0';
    }
}

/* ---- running ---- */

static enum kl_rc run(const struct kl_duck_native *f, const struct kl_duck_query *query, const struct kl_val *args,
    size_t n, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    const struct kl_expr *self = f->self;
    struct kl_expr call = *self;
    struct kl_steps steps =
        query ? kl_steps_with_deadline(query->until) : kl_steps_brief(); /* while a statement is prepared */
    const struct kl_session nobody = {0}, *session = query && query->session ? query->session : &nobody;
    struct kl_eval ev = {.arena = arena, .session = session, .steps = &steps};
    if (query != NULL) {
        ev.now_us = query->now_us;
        ev.statement_us = query->statement_us;
    }
    call.n_args = (uint32_t)n;
    return call.func->fn(&call, &ev, args, ret, err);
}

static enum kl_rc run_catalog(const struct kl_duck_native *f, const struct kl_duck_query *query,
    const struct kl_val *args, size_t n, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    return query && query->call_catalog ? query->call_catalog(query->ctx, args, n, arena, ret, err)
                                        : kl_fail(err, KL_E_UNSUPPORTED, "pg_catalog cannot be read in this context");
}

/* ---- making ---- */

void kl_dp__duck_name(const struct kl_func *f, const char *letters, char *out, size_t size) {
    size_t index = (size_t)(f - kl_func__table);
    bool word = f->name[0] >= 'a' && f->name[0] <= 'z' && !strchr(f->name, '.');
    int n = word ? snprintf(out, size, "kl_n_%s_", f->name) : snprintf(out, size, "kl_n_op%zu_", index);
    /* DuckDB takes d and D for the same. */
    for (; *letters && n >= 0 && (size_t)n + 3 < size; letters++) {
        bool capital = *letters >= 'A' && *letters <= 'Z';
        n += snprintf(out + n, size - (size_t)n, capital ? "%c_" : "%c", *letters);
    }
}

static struct kl_type result_of(const struct kl_func *f, const char *letters) {
    switch (f->ret) {
    case '1':
        return kl_dp__letter_type(letters[0]);
    case 'w':
        return kl_dp__letter_type(letters[1] == 'z' ? 's' : 'z');
    case 'p':
        return kl_dp__letter_type(letters[1] == 'D' ? 'z' : letters[1]);
    default:
        return kl_dp__letter_type(f->ret);
    }
}

static void add(const struct kl_func *f, const char *letters, bool repeats) {
    struct kl_type result = result_of(f, letters);
    char name[96];
    size_t n = strlen(letters);
    if (result.id == KL_T_NULL) {
        return;
    }
    KL_ASSERT(n_natives < MAX_NATIVES && n <= KL_LEN(natives->args));
    kl_dp__duck_name(f, letters, name, sizeof(name));
    for (size_t i = 0; i < n_natives; i++) {
        KL_ASSERT(strcmp(natives[i].name, name) != 0);
    }
    struct kl_expr *self = kl_xcalloc(1, sizeof(*self));
    self->kind = KL_EXPR_KIND_CALL;
    self->type = result;
    self->func = f;
    struct kl_duck_native *made = &natives[n_natives++];
    *made = (struct kl_duck_native){.name = kl_xstrdup(name),
        .n_args = n,
        .result = result,
        .repeats = repeats,
        .takes_null = f->flags & KL_FUNC_CALLED_ON_NULL,
        .is_volatile = f->flags & (KL_FUNC_STABLE | KL_FUNC_VOLATILE),
        .run = run,
        .self = self};
    for (size_t i = 0; i < n; i++) {
        made->args[i] = kl_dp__letter_type(letters[i]);
    }
}

/* Every combination of types for n arguments, letters[0..at) chosen. */
static void add_each(const struct kl_func *f, size_t n, size_t at, char *letters, bool repeats) {
    if (at == n) {
        letters[n] = '\0';
        add(f, letters, repeats);
        return;
    }
    for (const char *c = choices_of(kl_func__letter(f->args, at)); c && *c; c++) {
        letters[at] = *c;
        add_each(f, n, at + 1, letters, repeats);
    }
}

static void make(void) {
    natives = kl_xcalloc(MAX_NATIVES, sizeof(*natives));
    natives[n_natives++] = (struct kl_duck_native){.name = KL_DP_CATALOG_CALL,
        .args = {KL_TYPE(BIGINT), KL_TYPE(TEXT)},
        .n_args = 2,
        .result = KL_TYPE(TEXT),
        .repeats = true,
        .takes_null = true,
        .is_volatile = true,
        .run = run_catalog};
    for (size_t i = 0; i < kl_func__count; i++) {
        const struct kl_func *f = &kl_func__table[i];
        char letters[KL_LEN(natives->args) + 1];
        if (!f->fn || has_own(f->name) || strchr(f->args, '[') != NULL || f->ret == '{') {
            continue;
        }
        size_t least = kl_func__min_args(f->args), named = strlen(f->args);
        bool repeats = strchr(f->args, '*') != NULL;
        named -= (strchr(f->args, '|') != NULL) + repeats;
        if (repeats) { /* its last letter once, and then as often as it comes */
            add_each(f, named, 0, letters, true);
            continue;
        }
        for (size_t n = least; n <= named; n++) {
            add_each(f, n, 0, letters, false);
        }
    }
}

void kl_sql_duck_natives(const struct kl_duck_native **ret, size_t *ret_n) {
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, make);
    *ret = natives;
    *ret_n = n_natives;
}
