/* Numeric codes, which an email can contain in addition to its link. A code stands for that link, but is short enough
 * to be guessed, so the guesses are limited. Only the owner of a batch may pass it to these functions. */
#ifndef KL_AUTH_MAIL_CODE_H
#define KL_AUTH_MAIL_CODE_H

#include "auth/mail_details.h"

#define KL_MAIL_CODE_DIGITS_MAX 10
#define KL_MAIL_CODE_MINUTES 10

/* Enables codes with this number of digits. Call it before `t` is shared. */
void kl_mail_codes_enable(struct kl_tokens *t, unsigned digits);
/* Returns the number of digits, or 0 if codes are disabled. Accepts NULL. */
unsigned kl_mail_code_digits(const struct kl_tokens *t);

struct kl_mail_code {
    struct kl_slice email;
    char text[KL_MAIL_CODE_DIGITS_MAX + 1];
    enum kl_mail_purpose purpose; /* the link's purpose */
    struct kl_mail_link_id link;
};
/* Generates code->text and stores its hash, in place of the earlier code of the same client address. Leaves the text
 * empty if the codes of other clients fill the address's limit. */
enum kl_rc kl_mail_code_put(struct kl_tokens *t, struct kl_batch *b, struct kl_slice client, struct kl_arena *arena,
    struct kl_mail_code *code, struct kl_err *err);
/* Compares code->text with the address's codes whose purposes are in the mask, which has the bits 1 << purpose. Sets
 * the other fields, or returns KL_E_NOT_FOUND without a message. The caller must first have committed the guess. */
enum kl_rc kl_mail_code_find(
    struct kl_tokens *t, struct kl_batch *b, unsigned purposes, struct kl_mail_code *code, struct kl_err *err);
/* Makes the unexpired code of the link `from` refer to the link `to`, which has the same address and purpose. Returns
 * KL_E_NOT_FOUND without a message if there is no such code. */
enum kl_rc kl_mail_code_move(
    struct kl_batch *b, const struct kl_mail_token *from, const struct kl_mail_token *to, struct kl_err *err);

struct kl_mail_guess {
    struct kl_slice email;
    struct kl_slice client; /* the client address (kl_ip_limit_key); empty if the client has no limit of its own */
    int64_t time_us;
};
/* Counts a guess as wrong. Returns KL_E_RATE_LIMIT instead, and counts nothing, if the email address, the client or the
 * database has reached its limit. */
enum kl_rc kl_mail_guess_count(
    struct kl_tokens *t, struct kl_batch *b, const struct kl_mail_guess *guess, struct kl_err *err);
/* Removes a guess that was counted, because it was right. */
enum kl_rc kl_mail_guess_refund(
    struct kl_tokens *t, struct kl_batch *b, const struct kl_mail_guess *guess, struct kl_err *err);
/* Returns true if codes are enabled, and the database has reached its limit of wrong guesses. Any thread. */
bool kl_mail_codes_are_blocked(struct kl_tokens *t);

#endif
