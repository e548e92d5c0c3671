/* The values in Debezium messages, as the JSON converter of Kafka Connect writes them. Any thread. */
#ifndef KL_MODULES_CONNECTORS_DEBEZIUM_H
#define KL_MODULES_CONNECTORS_DEBEZIUM_H

#include "catalog/catalog.h"

struct kl_connector__field {
    struct kl_slice json;   /* any value except null */
    struct kl_slice schema; /* ptr is NULL if the message declares no type */
    bool is_encoded;        /* the producer is Debezium itself, and not Flink or KalamDB, which write plain values */
};

/* Converts a field to a value of `type`, which borrows from the field or the arena. Returns KL_E_TYPE if the value does
 * not fit, or if its meaning cannot be determined. */
enum kl_rc kl_connector__decode_field(struct kl_connector__field field, struct kl_type type, struct kl_arena *arena,
    struct kl_val *ret, struct kl_err *err);
/* Returns true if the value is Debezium's placeholder for a large value that an update did not change. */
bool kl_connector__is_placeholder(struct kl_slice json);
/* Returns true if Debezium may have no placeholder for a field's type, and send NULL for such a value instead. The
 * source type is inferred from the column and the field's optional schema. */
bool kl_connector__lacks_placeholder(const struct kl_column *column, struct kl_slice schema);
/* Parses the text form of a value for a parameter of a statement. The result borrows from `text` or the arena. */
enum kl_rc kl_connector__parse_text(
    struct kl_slice text, struct kl_type type, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err);

#endif
