/* The statements for domains (catalog/domain.h). The parsers start after the first two words. */
#ifndef KL_SQL_COMMAND_DDL_DOMAIN_H
#define KL_SQL_COMMAND_DDL_DOMAIN_H

#include "catalog/domain.h"
#include "sql/command/parse.h"

/* Parses CREATE DOMAIN into a plan of the kind CREATE_TYPE. */
enum kl_rc kl_sql__parse_create_domain(struct kl_parser *p);
/* Parses ALTER DOMAIN into a plan of the kind ALTER_TYPE. */
enum kl_rc kl_sql__parse_alter_domain(struct kl_parser *p);
/* Parses DROP DOMAIN with a single name into a plan of the kind DROP_TYPE. */
enum kl_rc kl_sql__parse_drop_domain(struct kl_parser *p);

/* Appends the part of CREATE DOMAIN that follows the name. */
void kl_sql_print_domain(const struct kl_domain *d, struct kl_buf *out);

#endif
