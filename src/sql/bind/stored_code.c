/* Implements stored_code.h. */
#include "sql/bind/stored_code.h"

static _Thread_local bool binds_stored_code;

bool kl_sql_enter_code(bool is_stored) {
    const bool previous = binds_stored_code;
    binds_stored_code = is_stored;
    return previous;
}

void kl_sql_leave_code(const bool *previous) { binds_stored_code = *previous; }

bool kl_sql_binds_stored_code(void) { return binds_stored_code; }
