/* Removes values from an error before it is stored or logged, where an erasure could not find them. Any thread. */
#ifndef KL_SQL_LEX_REDACT_ERROR_H
#define KL_SQL_LEX_REDACT_ERROR_H

#include "base/base.h"

/* Replaces the message of a data exception or of RAISE with the name of its condition. Other errors lose their quoted
 * values and their fields. Failures of the server itself, such as I/O errors, are unchanged. */
void kl_sql_redact_error(struct kl_err *err);
/* Returns true if the text contains the prefix of a bcrypt hash, such as $2b$10$. No error may quote such a text. */
bool kl_sql_has_password_hash(struct kl_slice text);
/* Sets whether kl_sql_redact_error leaves the errors of RAISE unchanged, for the whole process. */
void kl_sql_keep_raised_messages(bool keeps);

#endif
