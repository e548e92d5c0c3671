/* Recognizes the statements of an export transaction (txn/open.h). Runs on the statement's thread. */
#ifndef KL_REQUEST_TXN_EXPORT_H
#define KL_REQUEST_TXN_EXPORT_H

#include "request/run.h"
#include "txn/open.h"

/* Returns true if the request's open transaction is an export, or becomes one with this request. */
static inline bool kl__run_is_export(const struct kl__run *r) {
    const struct kl__open_txn *t = r->open;
    return t != NULL &&
           (t->is_pinned || (t->read_only && r->request->session.connection == NULL && r->mark == KL__MARK_COMPLETE));
}

#endif
