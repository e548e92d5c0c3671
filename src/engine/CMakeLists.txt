kl_library(engine DEPS groups)
