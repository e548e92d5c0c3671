/* Implements account_table.h. */
#include "catalog/account_table.h"
#include "base/snowflake.h"

bool kl_account_id_is_uuid(struct kl_slice id) {
    uint8_t uuid[16];
    char text[37];
    if (!kl_uuid_parse(id, uuid)) {
        return false;
    }
    kl_uuid_format(uuid, text);
    return kl_slice_eq_str(id, text);
}
