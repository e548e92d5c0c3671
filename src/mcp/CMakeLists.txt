kl_library(mcp DEPS live engine sql messages types base LIBS xxhash)
