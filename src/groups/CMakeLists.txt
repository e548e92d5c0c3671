kl_library(groups DEPS replica)
