kl_library(object_store DEPS http os base LIBS OpenSSL::Crypto)
