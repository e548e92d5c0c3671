kl_library(groups DEPS replica LIBS xxhash)
