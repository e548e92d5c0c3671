/* Reads a JSON object that is not part of a file, such as a message. */
#ifndef KL_COPY_JSON_H
#define KL_COPY_JSON_H

#include "copy/copy.h"

/* Sets r->cells to one cell for each of r->names, and ignores the members that match no column. The cells are valid
 * until the next call. Returns KL_E_TYPE if the object is invalid. The reader needs no input. */
enum kl_rc kl_copy_json_object(struct kl_copy_reader *r, struct kl_slice object, struct kl_err *err);

#endif
