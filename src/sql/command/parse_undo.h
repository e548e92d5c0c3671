/* Parsers for UNDO and SHOW CHANGE. The caller has already consumed those keywords. */
#ifndef KL_SQL_COMMAND_PARSE_UNDO_H
#define KL_SQL_COMMAND_PARSE_UNDO_H

#include "sql/command/parse.h"

/* Parses UNDO change_id or UNDO ALL BY TOKEN into p->plan. */
enum kl_rc kl_sql__parse_undo(struct kl_parser *p);
/* Parses the change ID of SHOW CHANGE into p->plan. */
enum kl_rc kl_sql__parse_show_change(struct kl_parser *p);

#endif
