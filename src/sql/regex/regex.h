/* Regular expressions with the semantics of PostgreSQL's advanced regular expressions, including its rules for the
 * longest or shortest overall match and for capture groups.
 *
 * A pattern is compiled into an automaton that reads each character of the input once. A search therefore takes at most
 * as many steps as the number of input characters times the number of states. The automaton does not backtrack, so no
 * pattern makes it slow on a short input. Only capture groups and back references require further passes over a match.
 * All steps are charged to the budget of the evaluation.
 *
 * A compiled pattern contains its own working memory, so only one thread may use it at a time. */
#ifndef KL_SQL_REGEX_REGEX_H
#define KL_SQL_REGEX_REGEX_H

#include "base/base.h"

#define KL_REGEX_MAX_CAPTURES 99
#define KL_REGEX_MAX_PATTERN 65536 /* in bytes */

enum kl_regex_flag_bit {
    KL_REGEX_FOLD = 1,
    KL_REGEX_LINES = 2,     /* . and negated sets such as [^a] do not match a newline */
    KL_REGEX_ANCHORS = 4,   /* ^ and $ also match at the start and end of each line */
    KL_REGEX_LITERAL = 8,   /* the pattern is a literal string without special characters */
    KL_REGEX_EXPANDED = 16, /* whitespace and # comments in the pattern are ignored */
};

struct kl_regex;
/* The byte offsets of a match or capture group in the input. `from` is -1 if the group did not participate in the
 * match. */
struct kl_regex_span {
    int64_t from, to;
};

/* Applies an option letter such as 'i' to *flags. Returns false if the letter is not supported. */
bool kl_regex_flag(char c, unsigned *flags);
/* Compiles a pattern and charges the work to the budget. The caller frees *ret with kl_regex_free. Returns KL_E_EXEC if
 * the pattern is invalid, and KL_E_UNSUPPORTED if it has too many capture groups. */
enum kl_rc kl_regex_new(
    struct kl_slice pattern, unsigned flags, struct kl_steps *budget, struct kl_regex **ret, struct kl_err *err);
/* Frees a compiled pattern. Accepts NULL. */
void kl_regex_free(struct kl_regex *re);
/* Returns the number of capture groups in the pattern. */
unsigned kl_regex_captures(const struct kl_regex *re);
/* Returns the size of the compiled pattern in bytes, including its working memory. */
size_t kl_regex_memory(const struct kl_regex *re);
/* Searches for the first match that starts at or after byte offset `from`, and sets *ret to true if there is one.
 * Stores n spans in `m`: the whole match, followed by the capture groups. n may be 0. Fails only if the work budget is
 * exhausted. */
enum kl_rc kl_regex_search(struct kl_regex *re, struct kl_steps *budget, struct kl_slice text, size_t from,
    struct kl_regex_span *m, size_t n, bool *ret, struct kl_err *err);

/* Returns the compiled pattern from the calling thread's cache, compiling it on a miss. The result is borrowed, and is
 * valid until the next kl_regex_get or kl_regex_match on this thread. */
enum kl_rc kl_regex_get(
    struct kl_steps *budget, struct kl_slice pattern, unsigned flags, struct kl_regex **ret, struct kl_err *err);
/* Sets *ret to true if the pattern matches anywhere in the text. Uses the calling thread's cache of compiled
 * patterns. */
enum kl_rc kl_regex_match(struct kl_steps *budget, struct kl_slice text, struct kl_slice pattern, unsigned flags,
    bool *ret, struct kl_err *err);

#endif
