/* The STREAM tables that carry the broadcasts and presences of Supabase's channels (admin/channel_tables.c).
 * Any thread. */
#ifndef KL_CATALOG_CHANNEL_TABLES_H
#define KL_CATALOG_CHANNEL_TABLES_H

#include "catalog/catalog.h"

/* Returns true for one of these tables. */
static inline bool kl_table_is_for_channels(const struct kl_table *t) {
    return kl_slice_eq_str(t->qualified, "dba.realtime_broadcasts") ||
           kl_slice_eq_str(t->qualified, "dba.realtime_presences");
}

#endif
