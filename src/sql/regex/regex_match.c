/* Executes a compiled regular expression.
 *
 * All paths through the automaton ("threads") are simulated in parallel, one character at a time. A thread that started
 * earlier in the input has priority, and if two threads reach the same instruction, only the earlier one continues. The
 * leftmost match is therefore found in one pass, which yields only its start and end.
 *
 * Capture groups are resolved afterwards, using the tree. Each unit of a branch gets the longest (or shortest) span for
 * which the rest of the branch still matches. The automaton accepts for a back reference any text that matches the
 * pattern of its group, and the actual comparison happens in this second phase. If it fails, the search is retried with
 * a shorter or longer match. */
#include "sql/regex/regex_internal.h"

#include <stdlib.h>

#define CHARGE_EVERY 4096
#define RUN_COST 5       /* work charged to the budget for starting and ending one run of the automaton */
#define IDLE_COST 3      /* work charged to the budget for a character at which no thread is alive */
#define WORD_COST 4      /* work charged to the budget for testing a word boundary */
#define SMALL_WORK 16384 /* spare blocks of working memory up to this many bytes are kept after a search */

struct matcher {
    struct kl_regex *re;
    struct kl_steps *budget;
    struct kl_slice text;
    struct kl_regex_span *groups; /* span of each capture group; group 1 has index 0 */
    uint64_t steps;               /* steps of work not yet charged to the budget */
    enum kl_rc rc;                /* set when the budget is exhausted, which stops all matching */
    struct kl_err *err;
};

/* One run of the instructions [pc, end) over the input, starting at byte offset `from`. */
struct run {
    struct matcher *m;
    struct kl_regex__work *work;
    uint32_t pc, end;
    size_t from;
    size_t min_end, max_end; /* inclusive range of offsets at which the match may end */
    bool unanchored;         /* true if the match may start anywhere at or after `from` */
    bool shortest;
    bool found;
    size_t at, upto; /* start and end offsets of the best match found so far */
    size_t n;        /* number of automaton threads in w->pending */
};

/* ---- working memory ---- */

size_t kl_regex__work_size(const struct kl_regex *re) {
    const struct kl_regex__work *w;
    return sizeof(*w) + (re->n_instrs + 1) * (2 * sizeof(*w->current) + sizeof(*w->seen) + sizeof(*w->stack));
}

static bool charge(struct matcher *m, uint64_t steps) {
    m->steps += steps;
    if (m->steps >= CHARGE_EVERY && m->rc == KL_OK) {
        m->rc = kl_steps_charge(m->budget, m->steps, m->err);
        m->steps = 0;
    }
    return m->rc == KL_OK;
}

/* Returns working memory from the pattern's free list, or allocates it if the list is empty. The caller returns it with
 * release_work. */
static struct kl_regex__work *acquire_work(struct matcher *m) {
    struct kl_regex *re = m->re;
    struct kl_regex__work *w = re->work;
    if (w) {
        re->work = w->next;
        return w;
    }
    size_t n = re->n_instrs + 1;
    char *mem = kl_xcalloc(1, kl_regex__work_size(re));
    charge(m, kl_regex__work_size(re) / 16);
    w = (struct kl_regex__work *)mem;
    w->current = (struct kl_regex__thread *)(mem + sizeof(*w));
    w->pending = w->current + n;
    w->seen = (uint64_t *)(w->pending + n);
    w->stack = (uint32_t *)(w->seen + n);
    return w;
}

static void release_work(struct kl_regex *re, struct kl_regex__work *w) {
    w->next = re->work;
    re->work = w;
}

/* ---- assertions and lookaround ---- */

static size_t char_before(struct kl_slice text, size_t at) {
    for (at--; at > 0 && ((unsigned char)text.ptr[at] & 0xC0) == 0x80; at--) {
    }
    return at;
}

static bool word_at(struct kl_slice text, size_t at) {
    uint32_t code;
    return at < text.len && kl_utf8_char(kl_slice_from(text, at), &code) && kl_regex__is_word(code);
}

/* Returns true if an anchor or word boundary (an enum kl_regex__assert) holds at byte offset `at`. */
static bool assertion_holds(const struct matcher *m, unsigned assertion, size_t at) {
    struct kl_slice text = m->text;
    switch (assertion) {
    case KL_REGEX__AT_START:
        return at == 0;
    case KL_REGEX__AT_END:
        return at == text.len;
    case KL_REGEX__AT_LINE_START:
        return at == 0 || text.ptr[at - 1] == '\n';
    case KL_REGEX__AT_LINE_END:
        return at == text.len || text.ptr[at] == '\n';
    default:
        break;
    }
    bool before = at > 0 && word_at(text, char_before(text, at)), after = word_at(text, at);
    switch (assertion) {
    case KL_REGEX__AT_WORD_START:
        return !before && after;
    case KL_REGEX__AT_WORD_END:
        return before && !after;
    case KL_REGEX__AT_WORD_EDGE:
        return before != after;
    default:
        return before == after;
    }
}

static void run_automaton(struct run *r);

/* Returns true if the lookaround at `pc` holds at byte offset `at`. A lookbehind starts at the earliest offset from
 * which it can match. */
static bool lookaround_holds(struct matcher *m, uint32_t pc, size_t at) {
    const struct kl_regex__instr *in = &m->re->instrs[pc];
    bool behind = in->arg & KL_REGEX__LOOK_BEHIND;
    size_t from = behind && in->a == KL_REGEX_NO_MAX ? 0 : at;
    for (uint32_t n = 0; behind && from > 0 && n < in->a; n++) {
        from = char_before(m->text, from);
    }

    struct run r = {.m = m,
        .pc = pc + 1,
        .end = in->b,
        .from = from,
        .min_end = behind ? at : 0,
        .max_end = behind ? at : m->text.len,
        .unanchored = behind,
        .shortest = true};
    run_automaton(&r);
    return r.found != (bool)(in->arg & KL_REGEX__LOOK_NOT);
}

/* ---- simulating the automaton ---- */

static void record_match(struct run *r, size_t start, size_t at) {
    if (at < r->min_end || at > r->max_end || (r->found && start > r->at) ||
        (r->found && start == r->at && r->shortest)) {
        return;
    }
    r->found = true;
    r->at = start;
    r->upto = at;
}

static void push_unvisited(struct run *r, uint32_t pc, size_t *depth) {
    if (r->work->seen[pc] != r->work->generation) {
        r->work->seen[pc] = r->work->generation;
        r->work->stack[(*depth)++] = pc;
    }
}

/* Adds a thread at instruction `pc`. Follows all transitions that consume no input, queues each reached instruction
 * that needs a character, and records a match if the end is reached. */
static void add_thread(struct run *r, uint32_t pc, size_t start, size_t at) {
    size_t depth = 0, visited = 0;
    push_unvisited(r, pc, &depth);
    while (depth > 0) {
        pc = r->work->stack[--depth];
        visited++;
        if (pc == r->end) {
            record_match(r, start, at);
            continue;
        }
        const struct kl_regex__instr *in = &r->m->re->instrs[pc];
        switch (in->op) {
        case KL_REGEX__OP_SET:
            r->work->pending[r->n++] = (struct kl_regex__thread){pc, start};
            break;
        case KL_REGEX__OP_SPLIT:
            push_unvisited(r, in->b, &depth);
            push_unvisited(r, in->a, &depth);
            break;
        case KL_REGEX__OP_JUMP:
            push_unvisited(r, in->a, &depth);
            break;
        case KL_REGEX__OP_ASSERT:
            visited += in->arg >= KL_REGEX__AT_WORD_START ? WORD_COST : 0;
            if (assertion_holds(r->m, in->arg, at)) {
                push_unvisited(r, pc + 1, &depth);
            }
            break;
        default:
            if (lookaround_holds(r->m, pc, at)) {
                push_unvisited(r, in->b, &depth);
            }
        }
    }
    charge(r->m, visited);
}

/* Advances each of the n current automaton threads whose character set contains `code`. `to` is the offset after that
 * character. */
static void step(struct run *r, size_t n, uint32_t code, size_t to) {
    const struct kl_regex *re = r->m->re;
    uint64_t lookup_steps = 0; /* work to charge for looking up non-ASCII characters in character sets */
    for (size_t i = 0; i < n; i++) {
        struct kl_regex__thread *t = &r->work->current[i];
        if (r->found && (t->start > r->at || (t->start == r->at && r->shortest))) {
            break; /* automaton threads are sorted by start offset, so the remaining ones cannot match better */
        }
        const struct kl_regex__set *s = &re->sets[re->instrs[t->pc].a];
        lookup_steps += code < 128 ? 0 : s->cost;
        if (kl_regex__set_has(re, s, code)) {
            add_thread(r, t->pc + 1, t->start, to);
        }
    }
    charge(r->m, lookup_steps);
}

/* Returns the next offset at which a match can start, judging by its first byte. Skips input only if the run covers the
 * whole pattern. */
static size_t skip(const struct run *r, size_t at) {
    const struct kl_regex *re = r->m->re;
    if (re->maybe_empty || r->pc != 0 || r->end != re->n_instrs) {
        return at;
    }
    while (at < r->m->text.len && !re->first[(unsigned char)r->m->text.ptr[at]]) {
        at++;
    }
    return at;
}

/* Runs the automaton as `r` describes. Sets r->found, and if there is a match, stores its span in `r`. */
static void run_automaton(struct run *r) {
    struct matcher *m = r->m;
    struct kl_regex__work *w = r->work = acquire_work(m);
    size_t at = r->from;
    bool starts = true;
    w->generation++;
    r->n = 0;
    charge(m, RUN_COST);
    while (m->rc == KL_OK) {
        if (starts && r->n == 0 && r->unanchored) {
            size_t to = skip(r, at);
            charge(m, (to - at) / 16);
            w->generation += to != at; /* an assertion that failed at the old offset may hold at the new one */
            at = to;
        }
        if (starts) {
            add_thread(r, r->pc, at, at);
        }
        starts = r->unanchored && !r->found && !(m->re->at_start && r->pc == 0);
        if (at >= r->max_end || (r->n == 0 && !starts)) {
            break;
        }
        uint32_t code;
        size_t n = r->n;
        struct kl_regex__thread *current = w->pending;
        w->pending = w->current;
        w->current = current;
        w->generation++;
        r->n = 0;
        at += kl_utf8_char(kl_slice_from(m->text, at), &code);
        charge(m, n > 0 ? n : IDLE_COST);
        step(r, n, code, at);
    }
    r->found = r->found && m->rc == KL_OK;
    release_work(m->re, w);
}

/* ---- captures ---- */

/* Runs the instructions [pc, end) from offset `from`, and stores in *ret the last offset in [min_end, max_end] at which
 * they can end, or the first if `shortest` is set. Returns false if there is none. */
static bool find_end(struct matcher *m, uint32_t pc, uint32_t end, size_t from, size_t min_end, size_t max_end,
    bool shortest, size_t *ret) {
    struct run r = {
        .m = m, .pc = pc, .end = end, .from = from, .min_end = min_end, .max_end = max_end, .shortest = shortest};
    if (min_end > max_end) {
        return false;
    }
    run_automaton(&r);
    *ret = r.upto;
    return r.found;
}

static bool matches_span(struct matcher *m, uint32_t pc, uint32_t end, size_t from, size_t to) {
    size_t ignored;
    return find_end(m, pc, end, from, to, to, true, &ignored);
}

static bool resolve_captures(struct matcher *m, uint32_t node, size_t from, size_t to);

static void clear_captures(struct matcher *m, const struct kl_regex__node *n) {
    for (uint32_t i = n->group; i < n->end_groups; i++) {
        m->groups[i] = (struct kl_regex_span){-1, -1};
    }
}

/* Divides the span [from, to) among the children of a concatenation from `unit` on, whose instructions end at `end`,
 * and resolves their capture groups. Returns false if no division matches. */
static bool resolve_units(struct matcher *m, uint32_t unit, uint32_t end, size_t from, size_t to) {
    const struct kl_regex__node *n = &m->re->nodes[unit];
    bool shortest = n->prefers == KL_REGEX__PREFERS_SHORT;
    size_t min_end = from, max_end = to, mid;
    if (!n->sibling) {
        return resolve_captures(m, unit, from, to);
    }
    uint32_t rest = m->re->nodes[n->sibling].start;
    while (find_end(m, n->start, n->end, from, min_end, max_end, shortest, &mid)) {
        if (matches_span(m, rest, end, mid, to) && resolve_captures(m, unit, from, mid) &&
            resolve_units(m, n->sibling, end, mid, to)) {
            return true;
        }
        if (shortest) {
            min_end = mid + 1;
        } else if (mid == from) {
            return false;
        } else {
            max_end = mid - 1;
        }
    }
    return false;
}

#define NOT_TRIED SIZE_MAX
#define CHAR_MAX_BYTES 4

/* The iterations of a repeated subexpression. ends[i] is the offset at which iteration i ended, and ends[0] is the
 * start. */
struct iterations {
    size_t *ends, cap, n;
};

/* Finds the end of the iteration that follows those in `r`, other than `tried` and the ends that are preferred to it.
 * `tried` is NOT_TRIED at first. As in PostgreSQL, an iteration can be empty only if the rest of the input is too short
 * for the minimum number of iterations. */
static bool find_iteration(struct matcher *m, const struct kl_regex__node *n, size_t to, const struct iterations *r,
    size_t tried, size_t *ret) {
    const struct kl_regex__node *x = &m->re->nodes[n->child];
    bool shortest = x->prefers == KL_REGEX__PREFERS_SHORT;
    size_t at = r->ends[r->n];
    if (r->n >= n->max || at == to) {
        return false;
    }

    size_t missing = n->min > r->n ? n->min - r->n : 0;
    bool may_be_empty = kl_utf8_len(kl_slice(m->text.ptr + at, KL_MIN(to - at, missing * CHAR_MAX_BYTES))) < missing;
    size_t min_end = may_be_empty ? at : at + 1, max_end = to;
    if (tried != NOT_TRIED && shortest) {
        min_end = tried + 1;
    } else if (tried != NOT_TRIED) {
        if (tried == min_end) {
            return false;
        }
        max_end = tried - 1;
    }
    return find_end(m, x->start, x->end, at, min_end, max_end, shortest, ret);
}

/* Divides the input up to `to` into iterations of a repetition, backtracking as needed, and resolves the capture groups
 * of the last iteration. Returns false if no division matches. */
static bool resolve_iterations(struct matcher *m, const struct kl_regex__node *n, size_t to, struct iterations *r) {
    const struct kl_regex__node *x = &m->re->nodes[n->child];
    for (size_t tried = NOT_TRIED, end; m->rc == KL_OK;) {
        if (!find_iteration(m, n, to, r, tried, &end)) {
            if (r->n == 0) {
                return false;
            }
            tried = r->ends[r->n--];
            continue;
        }

        /* The automaton has accepted the iteration, but a back reference in it may not match. */
        bool is_last = end == to && r->n + 1 >= n->min;
        clear_captures(m, x);
        if ((is_last || x->has_backrefs) && !resolve_captures(m, n->child, r->ends[r->n], end)) {
            tried = end;
            continue;
        }
        if (is_last) {
            return true;
        }
        KL_GROW(r->ends, r->cap, r->n + 2);
        r->ends[++r->n] = end;
        tried = NOT_TRIED;
    }
    return false;
}

/* Resolves a repetition whose span is empty. One empty iteration is preferred to none, unless it is non-greedy. */
static bool resolve_empty_repeat(struct matcher *m, const struct kl_regex__node *n, size_t at) {
    const struct kl_regex__node *x = &m->re->nodes[n->child];
    if (x->kind == KL_REGEX__RE_BACKREF) { /* as in PostgreSQL, even \1* fails unless its group has matched */
        const struct kl_regex_span *g = &m->groups[x->arg - 1];
        return g->from >= 0 && (n->min == 0 || g->from == g->to);
    }

    bool may_iterate = n->min == 1 || (n->min == 0 && x->prefers != KL_REGEX__PREFERS_SHORT);
    if (may_iterate && matches_span(m, x->start, x->end, at, at) && resolve_captures(m, n->child, at, at)) {
        return true;
    }
    clear_captures(m, n);
    return n->min == 0;
}

static bool resolve_repeat(struct matcher *m, const struct kl_regex__node *n, size_t from, size_t to) {
    struct iterations r = {0};
    clear_captures(m, n);
    if (from == to) {
        return resolve_empty_repeat(m, n, from);
    }
    KL_GROW(r.ends, r.cap, 8);
    r.ends[0] = from;
    bool ok = resolve_iterations(m, n, to, &r);
    free(r.ends);
    return ok;
}

/* Returns true if the span [from, to) equals the text of the referenced group, ignoring case with KL_REGEX_FOLD.
 * Returns false if the group has not matched. */
static bool resolve_backref(struct matcher *m, const struct kl_regex__node *n, size_t from, size_t to) {
    const struct kl_regex_span *g = &m->groups[n->arg - 1];
    struct kl_slice candidate = kl_slice(m->text.ptr + from, to - from);
    if (g->from < 0 || (size_t)(g->to - g->from) > m->text.len) {
        return false;
    }
    struct kl_slice captured = kl_slice(m->text.ptr + g->from, (size_t)(g->to - g->from));
    charge(m, m->re->flags & KL_REGEX_FOLD ? candidate.len * 4 : candidate.len / 16);
    if (!(m->re->flags & KL_REGEX_FOLD) || kl_slice_eq(candidate, captured)) {
        return kl_slice_eq(candidate, captured);
    }
    while (candidate.len > 0 && captured.len > 0) {
        uint32_t a, b;
        candidate = kl_slice_from(candidate, kl_utf8_char(candidate, &a));
        captured = kl_slice_from(captured, kl_utf8_char(captured, &b));
        if (kl_utf8_lower(a) != kl_utf8_lower(b)) {
            return false;
        }
    }
    return candidate.len == captured.len;
}

/* Resolves the capture groups of a node for which the automaton has accepted the span [from, to). Returns false if the
 * span does not match after back references are compared. */
static bool resolve_captures(struct matcher *m, uint32_t node, size_t from, size_t to) {
    const struct kl_regex__node *n = &m->re->nodes[node];
    if (!n->captures && !n->has_backrefs) {
        return true;
    }
    switch (n->kind) {
    case KL_REGEX__RE_GROUP:
        if (!resolve_captures(m, n->child, from, to)) {
            return false;
        }
        m->groups[n->arg - 1] = (struct kl_regex_span){(int64_t)from, (int64_t)to};
        return true;
    case KL_REGEX__RE_CAT:
        return resolve_units(m, n->child, n->end, from, to);
    case KL_REGEX__RE_ALT:
        for (uint32_t i = n->child; i; i = m->re->nodes[i].sibling) {
            const struct kl_regex__node *x = &m->re->nodes[i];
            clear_captures(m, n);
            if (matches_span(m, x->start, x->end, from, to) && resolve_captures(m, i, from, to)) {
                return true;
            }
        }
        return false;
    case KL_REGEX__RE_REPEAT:
        return resolve_repeat(m, n, from, to);
    default:
        return resolve_backref(m, n, from, to);
    }
}

/* ---- searching ---- */

/* Searches for a pattern that has back references. Tries each start offset, and each end that the automaton accepts in
 * order of preference, until the back references also match. */
static bool search_references(struct matcher *m, struct run *whole) {
    const struct kl_regex__node *root = &m->re->nodes[m->re->root];
    while (whole->found) {
        size_t from = whole->at, min_end = from, max_end = m->text.len, to = whole->upto;
        do {
            clear_captures(m, &(struct kl_regex__node){.end_groups = m->re->n_captures});
            if (resolve_captures(m, m->re->root, from, to)) {
                whole->upto = to;
                return true;
            }
            min_end = whole->shortest ? to + 1 : min_end;
            max_end = whole->shortest ? max_end : to - 1;
        } while ((whole->shortest || to > from) &&
                 find_end(m, root->start, root->end, from, min_end, max_end, whole->shortest, &to));
        if (from >= m->text.len) {
            return false;
        }
        whole->from = from + kl_utf8_char(kl_slice_from(m->text, from), NULL);
        whole->found = false;
        run_automaton(whole);
    }
    return false;
}

enum kl_rc kl_regex_search(struct kl_regex *re, struct kl_steps *budget, struct kl_slice text, size_t from,
    struct kl_regex_span *m, size_t n, bool *ret, struct kl_err *err) {
    struct kl_regex_span groups[KL_REGEX_MAX_CAPTURES];
    struct matcher x = {.re = re, .budget = budget, .text = text, .groups = groups, .err = err};
    const struct kl_regex__node *root = &re->nodes[re->root];
    bool has_backrefs = root->has_backrefs;
    struct run whole = {.m = &x,
        .end = (uint32_t)re->n_instrs,
        .from = from,
        .max_end = text.len,
        .unanchored = true,
        .shortest = (n == 0 && !has_backrefs) || root->prefers == KL_REGEX__PREFERS_SHORT};
    if (!text.ptr) {
        x.text.ptr = "";
    }
    for (size_t i = 0; i < re->n_captures; i++) {
        groups[i] = (struct kl_regex_span){-1, -1};
    }
    run_automaton(&whole);
    bool found = has_backrefs ? search_references(&x, &whole) : whole.found;
    if (found && !has_backrefs && n > 1) {
        resolve_captures(&x, re->root, whole.at, whole.upto);
    }
    if (found && n > 0) {
        m[0] = (struct kl_regex_span){(int64_t)whole.at, (int64_t)whole.upto};
        for (size_t i = 1; i < n; i++) {
            m[i] = i <= re->n_captures ? groups[i - 1] : (struct kl_regex_span){-1, -1};
        }
    }
    /* Free all but one block of working memory, unless the blocks are small. */
    while (re->work && re->work->next && kl_regex__work_size(re) > SMALL_WORK) {
        struct kl_regex__work *w = re->work;
        re->work = w->next;
        free(w);
    }
    *ret = found && x.rc == KL_OK;
    KL_TRY(x.rc);
    return kl_steps_charge(budget, x.steps, err);
}
