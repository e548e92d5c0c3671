/* Compiles the tree of a regular expression into instructions. A subexpression that is repeated m times is emitted m
 * times, and a back reference is emitted as another copy of its group.
 *
 * A short pattern can repeat subexpressions that emit no instructions an enormous number of times, so the number of
 * visited nodes has its own limit in addition to the limit on instructions. */
#include "sql/regex/regex_internal.h"

#include <stdlib.h>

#define MAX_INSTRS (1u << 15)
#define MAX_PARTS (1u << 18)
#define COST_OF_PART 6

struct making {
    struct kl_regex *re;
    uint32_t parts; /* number of nodes visited so far, counting each copy */
    bool failed;
};

static uint32_t emit(struct making *m, enum kl_regex__op op, uint32_t arg, uint32_t a) {
    struct kl_regex *re = m->re;
    if (re->n_instrs == MAX_INSTRS) {
        m->failed = true;
        return 0;
    }
    KL_GROW(re->instrs, re->cap_instrs, re->n_instrs + 1);
    re->instrs[re->n_instrs] = (struct kl_regex__instr){.op = (uint8_t)op, .arg = (uint8_t)arg, .a = a};
    return (uint32_t)re->n_instrs++;
}

static uint32_t here(const struct making *m) { return (uint32_t)m->re->n_instrs; }

static void make(struct making *m, uint32_t node, bool keep);

/* Compiles an alternation. Each branch but the last ends with a jump past all branches. The jumps are linked in a list
 * and patched once their target is known. */
static void make_branches(struct making *m, uint32_t node, bool keep) {
    struct kl_regex *re = m->re;
    uint32_t chain = 0;
    for (uint32_t i = re->nodes[node].child; i && !m->failed; i = re->nodes[i].sibling) {
        bool last = !re->nodes[i].sibling;
        uint32_t split = last ? 0 : emit(m, KL_REGEX__OP_SPLIT, 0, here(m) + 1);
        make(m, i, keep);
        if (!last) {
            chain = emit(m, KL_REGEX__OP_JUMP, 0, chain);
            re->instrs[split].b = here(m);
        }
    }
    while (chain && !m->failed) {
        uint32_t next = re->instrs[chain].a;
        re->instrs[chain].a = here(m);
        chain = next;
    }
}

/* Compiles a repetition as `min` required copies, followed by a loop if it is unbounded, or by optional copies up to
 * `max`. */
static void make_repeat(struct making *m, uint32_t node, bool keep) {
    struct kl_regex *re = m->re;
    uint32_t x = re->nodes[node].child, min = re->nodes[node].min, max = re->nodes[node].max;
    uint32_t last = here(m), chain = 0;
    for (uint32_t i = 0; i < min && !m->failed; i++, keep = false) {
        last = here(m);
        make(m, x, keep);
        if (here(m) == last) {
            return; /* the operand emits no instructions, so further copies change nothing */
        }
    }
    if (max == KL_REGEX_NO_MAX && min > 0) {
        uint32_t again = emit(m, KL_REGEX__OP_SPLIT, 0, last);
        re->instrs[again].b = here(m);
        return;
    }
    if (max == KL_REGEX_NO_MAX) {
        uint32_t loop = emit(m, KL_REGEX__OP_SPLIT, 0, here(m) + 1);
        make(m, x, keep);
        emit(m, KL_REGEX__OP_JUMP, 0, loop);
        re->instrs[loop].b = here(m);
        return;
    }
    for (uint32_t i = min; i < max && !m->failed; i++, keep = false) {
        uint32_t split = emit(m, KL_REGEX__OP_SPLIT, 0, here(m) + 1);
        re->instrs[split].b = chain;
        chain = split + 1; /* offset by one, so that 0 can terminate the list */
        make(m, x, keep);
        if (here(m) == split + 1) {
            break;
        }
    }
    while (chain && !m->failed) {
        uint32_t next = re->instrs[chain - 1].b;
        re->instrs[chain - 1].b = here(m);
        chain = next;
    }
}

/* Emits the instructions for a node and its subtree. If `record` is set, each node stores the instruction range of this
 * copy, which is later run to locate capture groups. */
static void make(struct making *m, uint32_t node, bool keep) {
    struct kl_regex *re = m->re;
    struct kl_regex__node saved = re->nodes[node];
    uint32_t start = here(m), look;
    if (m->failed || m->parts++ == MAX_PARTS) {
        m->failed = true;
        return;
    }
    switch (saved.kind) {
    case KL_REGEX__RE_SET:
        emit(m, KL_REGEX__OP_SET, 0, saved.arg);
        break;
    case KL_REGEX__RE_ASSERT:
        emit(m, KL_REGEX__OP_ASSERT, saved.arg, 0);
        break;
    case KL_REGEX__RE_LOOK:
        look = emit(m, KL_REGEX__OP_LOOK, saved.arg, 0);
        make(m, saved.child, false);
        re->instrs[look].b = here(m);
        break;
    case KL_REGEX__RE_GROUP:
        make(m, saved.child, keep);
        break;
    case KL_REGEX__RE_CAT:
        for (uint32_t i = saved.child; i && !m->failed; i = re->nodes[i].sibling) {
            make(m, i, keep);
        }
        break;
    case KL_REGEX__RE_ALT:
        make_branches(m, node, keep);
        break;
    case KL_REGEX__RE_REPEAT:
        make_repeat(m, node, keep);
        break;
    case KL_REGEX__RE_BACKREF:
        make(m, saved.child, false);
        break;
    default:
        break;
    }
    if (keep) {
        re->nodes[node].start = start;
        re->nodes[node].end = here(m);
    }
}

/* ---- possible first bytes of a match ---- */

/* Computes re->first and re->maybe_empty by following every path from the start that consumes no character. Assertions
 * and lookarounds are assumed to succeed. */
static void find_first(struct kl_regex *re) {
    size_t n = re->n_instrs + 1, depth = 0;
    uint32_t *stack = kl_xcalloc(n, sizeof(*stack));
    bool *seen = kl_xcalloc(n, sizeof(*seen));
    uint64_t ascii[2] = {0};
    stack[depth++] = 0;
    seen[0] = true;
    while (depth > 0) {
        uint32_t pc = stack[--depth], ways[2], n_ways = 0;
        if (pc == re->n_instrs) {
            re->maybe_empty = true;
            continue;
        }
        const struct kl_regex__instr *in = &re->instrs[pc];
        if (in->op == KL_REGEX__OP_SET) {
            ascii[0] |= re->sets[in->a].ascii[0];
            ascii[1] |= re->sets[in->a].ascii[1];
        } else if (in->op == KL_REGEX__OP_ASSERT) {
            ways[n_ways++] = pc + 1;
        } else if (in->op == KL_REGEX__OP_LOOK) {
            ways[n_ways++] = in->b;
        } else {
            ways[n_ways++] = in->a;
            if (in->op == KL_REGEX__OP_SPLIT) {
                ways[n_ways++] = in->b;
            }
        }
        while (n_ways > 0) {
            uint32_t to = ways[--n_ways];
            if (!seen[to]) {
                seen[to] = true;
                stack[depth++] = to;
            }
        }
    }
    for (unsigned c = 0; c < 256; c++) { /* assume that any non-ASCII character can start a match */
        re->first[c] = c >= 128 || ascii[c >> 6] >> (c & 63) & 1;
    }
    free(stack);
    free(seen);
}

bool kl_regex__compile(struct kl_regex *re) {
    struct making m = {.re = re};
    make(&m, re->root, true);
    re->cost = (m.parts + (uint32_t)re->n_nodes) * COST_OF_PART;
    if (m.failed) {
        return false;
    }
    find_first(re);
    re->at_start =
        re->n_instrs > 0 && re->instrs[0].op == KL_REGEX__OP_ASSERT && re->instrs[0].arg == KL_REGEX__AT_START;
    return true;
}
