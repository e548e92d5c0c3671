/* Copies the content of DOCUMENT columns into a dump, and back. See documents.c. */
#ifndef KL_CLI_DOCUMENTS_H
#define KL_CLI_DOCUMENTS_H

#include "cli/dump.h"

/* Appends the path and the id of each of a row's documents to d->documents, each with a NUL. */
void kl_dump__list_documents(
    struct kl_dump *d, const struct kl_dump_partition *part, const struct kl_copy_pages *p, const json_t *row);
/* Flushes the output, writes the listed documents, and clears the list. Reports those that could not be loaded. */
enum kl_rc kl_dump__documents(struct kl_dump *d, const struct kl_dump_partition *part, struct kl_err *err);
/* Runs \document, which appends one update. Returns false after reporting an error. */
bool kl_cli__append_document(struct kl_cli *cli, struct kl_slice rest);

#endif
