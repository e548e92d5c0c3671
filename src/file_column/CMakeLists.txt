kl_library(file_column DEPS kv types crypto os base LIBS OpenSSL::Crypto xxhash)
