/* Uploads and downloads of the files of FILE columns, for endpoints that choose the statement or the file. */
#ifndef KL_NET_ROUTES_FILES_H
#define KL_NET_ROUTES_FILES_H

#include "net/core/internal.h"

/* ==== upload.c ==== */
#define KL_NET__FORM_FIELDS 5
struct kl_net__form;
struct kl_net__form_ops {
    const char *fields[KL_NET__FORM_FIELDS]; /* the names of the text parts to keep */
    /* Sets the SQL and the parameters of `upload`, whose files have been received. Runs in the query pool. */
    enum kl_rc (*choose_statement)(
        struct kl_net__request *r, const struct kl_net__form *form, struct kl_upload *upload, struct kl_err *err);
    /* Prepares r->exec for `sql`, which has references in place of the files. Runs on the event loop. */
    enum kl_rc (*prepare)(struct kl_net__request *r, struct kl_slice sql, struct kl_err *err);
    void (*done)(struct kl_exec *x); /* Releases the request and responds, also after an error. */
};
struct kl_net__form {
    const struct kl_net__form_ops *ops;
    struct kl_file_column_rules rules;
    /* If not empty, the name of the only file, to which FILE('file') refers. A body that is not multipart is then the
     * content of that file. */
    struct kl_slice file_name;
    bool keeps_body; /* another Raft group may need to receive the request */
    /* What has been received, in the request's arena. */
    struct kl_slice values[KL_NET__FORM_FIELDS];
    struct kl_slice declared_type; /* of the last file */
};
/* Holds the request, receives its files and runs its statement in the cleared r->exec. Copies `form`. `body` is the
 * part that has already been received. */
void kl_net__receive_form(struct kl_net__request *r, const struct kl_net__form *form, struct kl_slice body);

/* ==== file_route.c ==== */
struct kl_net__file_response {
    struct kl_file_address address;
    struct kl_slice attachment;    /* if ptr is set, browsers save the file, under this name unless it is empty */
    struct kl_slice cache_control; /* if empty, only the client may cache the file, and must revalidate it */
    void (*on_missing)(struct kl_net__request *r); /* optional; responds if no row references the file */
};
/* Responds with a file. Copies `response`, whose strings and session must live as long as the request. */
void kl_net__send_file(struct kl_net__request *r, const struct kl_net__file_response *response);

#endif
