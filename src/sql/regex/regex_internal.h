/* The representation of a compiled pattern, shared by the regex_*.c files.
 *
 * A tree of nodes describes the structure of the pattern, and a list of instructions executes it. Each node corresponds
 * to the instructions [start, end), and has matched when execution reaches `end`. Any subexpression can therefore be
 * run separately, which is how capture groups are located. */
#ifndef KL_SQL_REGEX_REGEX_INTERNAL_H
#define KL_SQL_REGEX_REGEX_INTERNAL_H

#include "sql/regex/regex.h"

#define KL_REGEX_NO_MAX UINT32_MAX

enum kl_regex__kind {
    KL_REGEX__RE_EMPTY,
    KL_REGEX__RE_SET,    /* a character set; arg is its index in `sets` */
    KL_REGEX__RE_ASSERT, /* an anchor or word boundary; arg is an enum kl_regex__assert */
    KL_REGEX__RE_LOOK,   /* a lookahead or lookbehind; arg has the bits of enum kl_regex__look */
    /* A back reference; arg is the group number. The child is the referenced group, whose pattern approximates the
     * reference in the automaton. */
    KL_REGEX__RE_BACKREF,
    KL_REGEX__RE_GROUP, /* a capture group; arg is the group number */
    /* A concatenation. Its children are "units": parts of a branch that are each assigned one span of the input when
     * capture groups are located. */
    KL_REGEX__RE_CAT,
    KL_REGEX__RE_ALT,
    KL_REGEX__RE_REPEAT,
};
enum kl_regex__assert {
    KL_REGEX__AT_LINE_START,
    KL_REGEX__AT_LINE_END,
    KL_REGEX__AT_START,
    KL_REGEX__AT_END,
    KL_REGEX__AT_WORD_START,
    KL_REGEX__AT_WORD_END,
    KL_REGEX__AT_WORD_EDGE,
    KL_REGEX__AT_NO_WORD_EDGE,
};
enum kl_regex__look { KL_REGEX__LOOK_BEHIND = 1, KL_REGEX__LOOK_NOT = 2 };
enum kl_regex__prefers { KL_REGEX__PREFERS_NONE, KL_REGEX__PREFERS_LONG, KL_REGEX__PREFERS_SHORT };

struct kl_regex__node {
    uint8_t kind;
    uint8_t prefers;
    bool captures;     /* true if the subtree contains capture groups */
    bool has_backrefs; /* true if the subtree contains back references */
    bool mixed;        /* true if the subtree contains both greedy and non-greedy parts */
    uint32_t arg;
    uint32_t min, max;          /* repetition bounds of a REPEAT node */
    uint32_t child, sibling;    /* indexes of the first child and the next sibling, or 0 if there is none */
    uint32_t start, end;        /* half-open range of the node's instructions */
    uint32_t group, end_groups; /* half-open range of the 0-based capture groups in the subtree */
};

enum kl_regex__op { KL_REGEX__OP_SET, KL_REGEX__OP_SPLIT, KL_REGEX__OP_JUMP, KL_REGEX__OP_ASSERT, KL_REGEX__OP_LOOK };
struct kl_regex__instr {
    uint8_t op, arg;
    /* Operands. SET: `a` is the index of the set. SPLIT: `a` and `b` are the two targets. JUMP: `a` is the target.
     * LOOK: the subexpression starts at the next instruction and ends at `b`. It matches at most `a` characters, or
     * `a` is KL_REGEX_NO_MAX. */
    uint32_t a, b;
};

struct kl_regex__range {
    uint32_t from, to;
};
/* A character set. The bitmap `ascii` fully determines membership for code points below 128. Other code points are
 * tested against sorted, disjoint ranges and against character classes. */
struct kl_regex__set {
    uint64_t ascii[2];
    uint32_t first_range, n_ranges;
    /* Bit masks of the character classes in the set, plain and negated; see regex_set.c. */
    uint16_t classes, not_classes;
    uint16_t cost; /* work charged to the budget for testing a non-ASCII character */
    bool negated, fold;
};

struct kl_regex__thread {
    uint32_t pc;
    size_t start;
};
/* Working memory for one run of the automaton. A lookaround runs nested inside another run, and has its own. */
struct kl_regex__work {
    struct kl_regex__work *next;
    struct kl_regex__thread *current, *pending;
    uint64_t *seen; /* for each instruction, the value of `generation` when it was last visited */
    uint32_t *stack;
    uint64_t generation;
};

struct kl_regex {
    unsigned flags, n_captures;
    uint32_t cost; /* work charged to the budget for compiling the pattern */
    uint32_t root;
    struct kl_regex__node *nodes;
    size_t n_nodes, cap_nodes;
    struct kl_regex__instr *instrs;
    size_t n_instrs, cap_instrs;
    struct kl_regex__set *sets;
    size_t n_sets, cap_sets;
    struct kl_regex__range *ranges;
    size_t n_ranges, cap_ranges;
    uint16_t known_classes; /* bitmask of the classes whose entry in class_ascii has been computed */
    uint64_t class_ascii[16][2];
    bool first[256];  /* true for each byte that a match can start with */
    bool maybe_empty; /* true if the pattern may match the empty string, so `first` cannot be used */
    bool at_start;    /* true if the pattern can match only at the start of the input */
    struct kl_regex__work *work;
};

/* ---- regex_set.c ---- */
/* Returns the bit for a class name such as "alpha" or "word", or 0 if the name is unknown. */
uint16_t kl_regex__class(struct kl_slice name);
/* Finishes the most recently added character set: sorts and merges its ranges, and computes its ASCII bitmap and cost.
 * `no_newline` removes the newline character from the set. */
void kl_regex__set_finish(struct kl_regex *re, struct kl_regex__set *s, bool no_newline);
/* Returns true if the set contains a non-ASCII code point, by testing its ranges and classes. */
bool kl_regex__set_slow(const struct kl_regex *re, const struct kl_regex__set *s, uint32_t code);
/* Returns true if the set contains the code point. */
static inline bool kl_regex__set_has(const struct kl_regex *re, const struct kl_regex__set *s, uint32_t code) {
    return code < 128 ? s->ascii[code >> 6] >> (code & 63) & 1 : kl_regex__set_slow(re, s, code);
}

/* Returns true if the code point is a word character: a letter, a digit or an underscore. */
bool kl_regex__is_word(uint32_t code);

/* ---- regex_match.c ---- */
/* Returns the size in bytes of the working memory for one run of the pattern. */
size_t kl_regex__work_size(const struct kl_regex *re);

/* ---- regex_compile.c ---- */
/* Generates the instructions for the parsed tree. Returns false if the limit on instructions or on compilation work is
 * exceeded. */
bool kl_regex__compile(struct kl_regex *re);

#endif
