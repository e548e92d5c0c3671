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

struct compiler {
    struct kl_regex *re;
    uint32_t parts; /* number of nodes compiled so far, counting each copy of a repeated node */
    bool failed;
};

static uint32_t emit(struct compiler *m, enum kl_regex__op op, uint32_t arg, uint32_t a) {
    struct kl_regex *re = m->re;
    if (re->n_instrs == MAX_INSTRS) {
        m->failed = true;
        return 0;
    }
    KL_GROW(re->instrs, re->cap_instrs, re->n_instrs + 1);
    re->instrs[re->n_instrs] = (struct kl_regex__instr){.op = (uint8_t)op, .arg = (uint8_t)arg, .a = a};
    return (uint32_t)re->n_instrs++;
}

static uint32_t next_pc(const struct compiler *m) { return (uint32_t)m->re->n_instrs; }

static void compile_node(struct compiler *m, uint32_t node, bool record);

/* Compiles an alternation. Each branch but the last ends with a jump past all branches. The jumps are linked in a list
 * and patched once their target is known. */
static void compile_branches(struct compiler *m, uint32_t node, bool record) {
    struct kl_regex *re = m->re;
    uint32_t chain = 0;
    for (uint32_t i = re->nodes[node].child; i && !m->failed; i = re->nodes[i].sibling) {
        bool last = !re->nodes[i].sibling;
        uint32_t split = last ? 0 : emit(m, KL_REGEX__OP_SPLIT, 0, next_pc(m) + 1);
        compile_node(m, i, record);
        if (!last) {
            chain = emit(m, KL_REGEX__OP_JUMP, 0, chain);
            re->instrs[split].b = next_pc(m);
        }
    }
    while (chain && !m->failed) {
        uint32_t next = re->instrs[chain].a;
        re->instrs[chain].a = next_pc(m);
        chain = next;
    }
}

/* Compiles a repetition as `min` required copies, followed by a loop if it is unbounded, or by optional copies up to
 * `max`. */
static void compile_repeat(struct compiler *m, uint32_t node, bool record) {
    struct kl_regex *re = m->re;
    uint32_t x = re->nodes[node].child, min = re->nodes[node].min, max = re->nodes[node].max;
    uint32_t last = next_pc(m), chain = 0;
    for (uint32_t i = 0; i < min && !m->failed; i++, record = false) {
        last = next_pc(m);
        compile_node(m, x, record);
        if (next_pc(m) == last) {
            return; /* the operand emits no instructions, so further copies change nothing */
        }
    }
    if (max == KL_REGEX_NO_MAX && min > 0) {
        uint32_t again = emit(m, KL_REGEX__OP_SPLIT, 0, last);
        re->instrs[again].b = next_pc(m);
        return;
    }
    if (max == KL_REGEX_NO_MAX) {
        uint32_t loop = emit(m, KL_REGEX__OP_SPLIT, 0, next_pc(m) + 1);
        compile_node(m, x, record);
        emit(m, KL_REGEX__OP_JUMP, 0, loop);
        re->instrs[loop].b = next_pc(m);
        return;
    }
    for (uint32_t i = min; i < max && !m->failed; i++, record = false) {
        uint32_t split = emit(m, KL_REGEX__OP_SPLIT, 0, next_pc(m) + 1);
        re->instrs[split].b = chain;
        chain = split + 1; /* link the SPLIT into the patch list as index + 1, because 0 ends the list */
        compile_node(m, x, record);
        if (next_pc(m) == split + 1) {
            break;
        }
    }
    while (chain && !m->failed) {
        uint32_t next = re->instrs[chain - 1].b;
        re->instrs[chain - 1].b = next_pc(m);
        chain = next;
    }
}

/* Returns an upper bound for the number of characters that the instructions from `start` on can match, or
 * KL_REGEX_NO_MAX if they contain a loop. */
static uint32_t max_length(const struct kl_regex *re, uint32_t start) {
    uint32_t n = 0;
    for (uint32_t pc = start; pc < re->n_instrs; pc++) {
        const struct kl_regex__instr *in = &re->instrs[pc];
        if ((in->op == KL_REGEX__OP_SPLIT || in->op == KL_REGEX__OP_JUMP) && in->a <= pc) {
            return KL_REGEX_NO_MAX;
        }
        n += in->op == KL_REGEX__OP_SET;
    }
    return n;
}

/* Emits the instructions for a node and its subtree. If `record` is set, each node stores the instruction range of this
 * copy, which is later run to locate capture groups. */
static void compile_node(struct compiler *m, uint32_t node, bool record) {
    struct kl_regex *re = m->re;
    struct kl_regex__node saved = re->nodes[node];
    uint32_t start = next_pc(m), look;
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
        compile_node(m, saved.child, false);
        re->instrs[look].a = max_length(re, look + 1);
        re->instrs[look].b = next_pc(m);
        break;
    case KL_REGEX__RE_GROUP:
        compile_node(m, saved.child, record);
        break;
    case KL_REGEX__RE_CAT:
        for (uint32_t i = saved.child; i && !m->failed; i = re->nodes[i].sibling) {
            compile_node(m, i, record);
        }
        break;
    case KL_REGEX__RE_ALT:
        compile_branches(m, node, record);
        break;
    case KL_REGEX__RE_REPEAT:
        compile_repeat(m, node, record);
        break;
    case KL_REGEX__RE_BACKREF:
        compile_node(m, saved.child, false);
        break;
    default:
        break;
    }
    if (record) {
        re->nodes[node].start = start;
        re->nodes[node].end = next_pc(m);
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
        uint32_t pc = stack[--depth], targets[2], n_targets = 0;
        if (pc == re->n_instrs) {
            re->maybe_empty = true;
            continue;
        }
        const struct kl_regex__instr *in = &re->instrs[pc];
        if (in->op == KL_REGEX__OP_SET) {
            ascii[0] |= re->sets[in->a].ascii[0];
            ascii[1] |= re->sets[in->a].ascii[1];
        } else if (in->op == KL_REGEX__OP_ASSERT) {
            targets[n_targets++] = pc + 1;
        } else if (in->op == KL_REGEX__OP_LOOK) {
            targets[n_targets++] = in->b;
        } else {
            targets[n_targets++] = in->a;
            if (in->op == KL_REGEX__OP_SPLIT) {
                targets[n_targets++] = in->b;
            }
        }
        while (n_targets > 0) {
            uint32_t to = targets[--n_targets];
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
    struct compiler m = {.re = re};
    compile_node(&m, re->root, true);
    re->cost = (m.parts + (uint32_t)re->n_nodes) * COST_OF_PART;
    if (m.failed) {
        return false;
    }
    find_first(re);
    re->at_start =
        re->n_instrs > 0 && re->instrs[0].op == KL_REGEX__OP_ASSERT && re->instrs[0].arg == KL_REGEX__AT_START;
    return true;
}
