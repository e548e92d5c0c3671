kl_library(oidc DEPS auth http os base LIBS OpenSSL::Crypto)
