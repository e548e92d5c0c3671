kl_library(engine DEPS replica)
