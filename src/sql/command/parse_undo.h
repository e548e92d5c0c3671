/* UNDO and SHOW CHANGE, behind these words. */
#ifndef KL_SQL_COMMAND_PARSE_UNDO_H
#define KL_SQL_COMMAND_PARSE_UNDO_H

#include "sql/command/parse.h"

enum kl_rc kl_sql__parse_undo(struct kl_parser *p);
enum kl_rc kl_sql__parse_show_change(struct kl_parser *p);

#endif
