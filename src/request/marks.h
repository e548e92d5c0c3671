/* The comments with which a tool ends the SQL of a request to identify its purpose. They are part of the text, so that
 * they are forwarded with it. Any client can send them, so they must not grant a privilege or lift a quota. */
#ifndef KL_REQUEST_MARKS_H
#define KL_REQUEST_MARKS_H

#define KL__MIGRATION_MARKER "/* kalam: migration */"
#define KL__SCHEDULED_MARKER "/* kalam: scheduled */"
#define KL__COMPLETE_MARKER "\n/* kalam: complete */" /* the query belongs to an export; see request/txn/export.h */

#endif
