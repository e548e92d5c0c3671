#include "catalog/account_table.h"

bool kl_account_id_is_uuid(struct kl_slice id) {
    bool is = id.len == 36;
    for (size_t i = 0; is && i < id.len; i++) {
        char c = id.ptr[i];
        bool is_digit = (c >= '0' && c <= '9') || (c >= 'a' && c <= 'f');
        is = i == 8 || i == 13 || i == 18 || i == 23 ? c == '-' : is_digit;
    }
    return is;
}
