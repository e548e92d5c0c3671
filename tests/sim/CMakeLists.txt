# The cores are compiled with their fault points in every build, so that a rule can be left out.
set(cluster ${CMAKE_SOURCE_DIR}/src/cluster)
file(GLOB core CONFIGURE_DEPENDS ${cluster}/core*.c)
add_executable(sim main.c cases.c world.c check.c readers.c ${core} ${cluster}/reads.c ${cluster}/entry.c ${cluster}/window.c
    ${CMAKE_SOURCE_DIR}/src/base/fault.c)
target_compile_definitions(sim PRIVATE KL_FAULTS=1)
target_include_directories(sim SYSTEM PRIVATE ${KL_RAFT_DIR})
target_link_libraries(sim PRIVATE kl_os kl_base ${KL_RAFT_DIR}/libraft.a)
add_test(NAME sim COMMAND sim --seconds 120)
set_tests_properties(sim PROPERTIES COST 120) # it begins first, and the other tests run beside it
add_test(NAME sim_rules COMMAND sim --faults)
