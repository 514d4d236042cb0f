// Sets an option that RocksDB's C interface lacks. `src/bottommost.rs` calls this.
#include <cstdint>

#include "rocksdb/options.h"

// The handles of RocksDB's C interface begin with the options that they wrap (`db/c.cc`).
extern "C" void meridian_delay_bottommost_compactions(ROCKSDB_NAMESPACE::Options* options, uint32_t seconds) {
  options->bottommost_file_compaction_delay = seconds;
}
