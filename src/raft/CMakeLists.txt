kl_library(raft DEPS crypto os base LIBS ${KL_RAFT_DIR}/libraft.a xxhash OpenSSL::SSL OpenSSL::Crypto)
target_include_directories(kl_raft SYSTEM PUBLIC ${KL_RAFT_DIR})
