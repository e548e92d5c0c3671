/* The encoding of an error for another node or a stored record. `s` is a varint length followed by that many bytes.
 *
 *   s name of the result code | unless that is "OK": s SQLSTATE | u8 mark | u8 is_syntax | varint position
 *   | varint argument | varint statement | varint label_len | varint suffix_at | s message | s hint | s fields
 *
 * The result code and the condition are encoded as text, because their numbers differ between releases. Any thread. */
#ifndef KL_BASE_ERR_CODEC_H
#define KL_BASE_ERR_CODEC_H

#include "base/buf.h"
#include "base/err.h"

/* Appends an error whose final result code is `rc`. If `rc` is KL_OK, `err` is not read. */
void kl_err_encode(const struct kl_err *err, enum kl_rc rc, struct kl_buf *out);
/* Reads an error into *ret, which may be NULL, and returns its result code. An unknown code becomes KL_E_INTERNAL. If
 * the input is malformed, sets r->failed and returns KL_E_IO. */
enum kl_rc kl_err_decode(struct kl_reader *r, struct kl_err *ret);

#endif
