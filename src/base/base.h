/* The lowest layer of the code: utilities that contain no I/O policy and no database logic. Any module may use it.
 *
 * Each concept has its own header, and this file includes them. The whole project follows these conventions: init and
 * deinit work on memory that the caller provides, new and free on the heap, and ref and unref on shared objects. Output
 * parameters come last, are named ret_x, and are written only on success. A function that can fail at run time returns
 * enum kl_rc, which the caller must check. */
#ifndef KL_BASE_H
#define KL_BASE_H

#include "base/assert.h"
#include "base/budget.h"
#include "base/buf.h"
#include "base/clock.h"
#include "base/count.h"
#include "base/deadline.h"
#include "base/err.h"
#include "base/fault.h"
#include "base/log.h"
#include "base/map.h"
#include "base/mem.h"
#include "base/random.h"
#include "base/slice.h"
#include "base/snowflake.h"
#include "base/steps.h"
#include "base/text.h"

#endif
