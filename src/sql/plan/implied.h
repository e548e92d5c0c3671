/* A flag of result columns that only the binder and routines use. */
#ifndef KL_SQL_PLAN_IMPLIED_H
#define KL_SQL_PLAN_IMPLIED_H

/* Extends enum kl_col_flag: a system column that the query does not name, but that `*` has added. */
enum { KL_COL_IMPLIED = 32 };

#endif
