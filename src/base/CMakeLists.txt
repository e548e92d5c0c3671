kl_library(base LIBS xxhash deflate ZLIB::ZLIB Threads::Threads m)
target_sources(kl_base PRIVATE to_chars.cc)
set_source_files_properties(to_chars.cc PROPERTIES COMPILE_OPTIONS -std=gnu++17)
target_include_directories(kl_base SYSTEM PRIVATE ${KL_LETTERS_DIR})
