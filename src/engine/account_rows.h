/* Creates auth.users and writes its rows with ordinary requests, so that triggers, foreign keys, live queries and
 * topics treat it like any SHARED table. See modules/users/account_change.h. */
#ifndef KL_ENGINE_ACCOUNT_ROWS_H
#define KL_ENGINE_ACCOUNT_ROWS_H

#include "modules/users/account_change.h"

extern const struct kl__account_row_ops kl__account_row_ops;

#endif
