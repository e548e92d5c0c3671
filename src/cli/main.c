/* Entry point of the kalam program. The logic is in cli.c, so that tests can link against it. */
#include "cli/cli.h"

int main(int argc, char **argv) { return kl_cli_main(argc, argv); }
