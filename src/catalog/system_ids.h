/* The table IDs of the system relations. They are not in catalog.h, so that a change to system_tables.def recompiles
 * only the files that name a system relation. */
#ifndef KL_CATALOG_SYSTEM_IDS_H
#define KL_CATALOG_SYSTEM_IDS_H

#include "catalog/catalog.h"

enum kl_sys_table {
#define KL_SYS_TABLE(id, ns, name, comment) KL_SYS_INDEX_##id,
#define KL_SYS_COL(id, name, type, flags)
#include "catalog/system_tables.def"
#undef KL_SYS_TABLE
#undef KL_SYS_COL
    KL_SYS_COUNT
};
/* Table IDs of the system relations (KL_SYS_NAMESPACES, KL_SYS_COLUMNS, ...), for use in a switch on kl_table.id. */
enum {
#define KL_SYS_TABLE(id, ns, name, comment) KL_SYS_##id = KL_SYS_TABLE_BASE + KL_SYS_INDEX_##id,
#define KL_SYS_COL(id, name, type, flags)
#include "catalog/system_tables.def"
#undef KL_SYS_TABLE
#undef KL_SYS_COL
};

#endif
