/* The budget for parsing and binding: see work.h. */
#include "sql/lex/work.h"
#include "base/clock.h"
#include "base/meter_cpu.h"
#include "os/os.h"
#include "sql/lex/lex.h"

#define CHECK_STEPS 50000
/* Estimated CPU steps per token, charged before parsing because PostgreSQL's parser cannot be interrupted. */
#define TOKEN_STEPS 1500
#define TOKEN_BYTES 200
#define LARGE_BYTES ((size_t)2 << 20) /* size of a parse tree above which the process's available memory is checked */

static __thread struct kl_sql_budget *current;

/* Returns the error of an exhausted budget, or KL_OK. */
static enum kl_rc budget_error(struct kl_sql_budget *b, struct kl_err *err) {
    if (b->rc == KL_OK) {
        b->rc = kl_steps_charge(&b->casts, 0, NULL);
    }
    switch (b->rc) {
    case KL_OK:
        return KL_OK;
    case KL_E_COSTLY:
        kl_fail(err, KL_E_COSTLY, "statement is too complex: planning exceeds its limit of about %lld ms",
            (long long)b->max_steps / 1000000);
        kl_err_hint(err, "Use fewer tables, conditions or values.");
        return KL_E_COSTLY;
    case KL_E_NEEDS_POOL:
        return b->rc;
    case KL_E_TOO_LARGE:
        return kl_fail_memory(err);
    case KL_E_MEMORY_LOW:
        return kl_fail(err, b->rc, "the server has too little free memory; try again later");
    default:
        return kl_deadline_fail(b->rc, err);
    }
}

struct kl_sql_budget *kl_sql__budget_enter(struct kl_sql_budget *b) {
    struct kl_sql_budget *previous = current;
    if (b != NULL) {
        current = b;
    }
    return previous;
}

enum kl_rc kl_sql__budget_leave(struct kl_sql_budget *previous, enum kl_rc rc, struct kl_err *err) {
    struct kl_sql_budget *b = current;
    current = previous;
    if (b == NULL) {
        return rc;
    }
    if (b != previous && b->charged > 0) {
        kl_charge_sub(b->charge, b->charged);
        b->charged = 0;
    }
    /* The binder may have ignored the error, or failed later with a misleading one. */
    if (budget_error(b, NULL) != KL_OK) {
        kl_err_clear(err);
        return budget_error(b, err);
    }
    return rc;
}

/* Returns KL_OK if the budget allows the steps that have been reported, and otherwise the reason why it does not. */
static enum kl_rc check(struct kl_sql_budget *b) {
    KL_TRY(kl_deadline_status(&b->until));
    if (b->max_steps == 0) {
        return KL_OK;
    }
    int64_t now_ns = kl_clock_cpu_ns();
    if (b->cpu_end_ns == 0) {
        b->cpu_end_ns = now_ns + kl_meter_cpu_backstop_ns(b->max_steps);
    }
    return b->steps > (uint64_t)b->max_steps || now_ns > b->cpu_end_ns ? KL_E_COSTLY : KL_OK;
}

enum kl_rc kl_sql__work(uint64_t steps, struct kl_err *err) {
    struct kl_sql_budget *b = current;
    if (b == NULL) {
        return KL_OK;
    }
    b->steps += steps;
    if (b->rc == KL_OK && b->steps - b->checked_steps >= CHECK_STEPS) {
        b->checked_steps = b->steps;
        b->rc = check(b);
    }
    kl_meter_add(b->rc == KL_OK ? steps : 0);
    return budget_error(b, err);
}

enum kl_rc kl_sql__work_of_parser(size_t tokens, struct kl_err *err) {
    struct kl_sql_budget *b = current;
    size_t bytes = tokens * TOKEN_BYTES;
    KL_TRY(kl_sql__work(tokens * TOKEN_STEPS, err));
    /* Check the process's memory first, because PostgreSQL's parser holds several representations of the parse tree at
     * once, and exits the process if an allocation fails. */
    if (b != NULL && bytes > LARGE_BYTES && !kl_process_may_grow(3 * bytes)) {
        b->rc = KL_E_MEMORY_LOW;
        return budget_error(b, err);
    }
    if (b == NULL || b->charge == NULL || bytes <= b->charged) {
        /* charge only for the largest parse tree, because each is usually freed before the next is built */
        return KL_OK;
    }
    if (kl_charge_add(b->charge, bytes - b->charged)) {
        b->charged = bytes;
    } else {
        b->rc = KL_E_TOO_LARGE;
    }
    return budget_error(b, err);
}

struct kl_steps *kl_sql__cast_steps(void) {
    struct kl_sql_budget *b = current;
    if (b == NULL) {
        return NULL;
    }
    if (b->max_steps > 0 && !b->casts.brief) {
        b->casts = (struct kl_steps){.left = b->max_steps, .brief = true};
    }
    b->casts.until = b->until;
    return &b->casts;
}
