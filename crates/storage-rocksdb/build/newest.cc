// Records the timestamp of each table file's newest version, and lets an iterator pass over older files.
// The Rust bindings have neither collectors of properties nor filters of tables. `src/newest.rs` calls this.
#include <cstdint>
#include <cstring>

#include "rocksdb/options.h"
#include "rocksdb/table_properties.h"

namespace {

using namespace ROCKSDB_NAMESPACE;

// The property's name is stored in the files. Its value is the suffix of the newest version's key.
constexpr char kName[] = "meridian.newest";
constexpr size_t kSuffix = 8;

// A version's key ends with its timestamp, inverted and big-endian.
uint64_t Timestamp(const char* suffix) {
  uint64_t inverted = 0;
  for (size_t i = 0; i < kSuffix; i++) inverted = inverted << 8 | static_cast<uint8_t>(suffix[i]);
  return ~inverted;
}

class Collector : public TablePropertiesCollector {
 public:
  const char* Name() const override { return kName; }

  Status AddUserKey(const Slice& key, const Slice&, EntryType type, SequenceNumber, uint64_t) override {
    if (type == kEntryDelete || type == kEntryRangeDeletion || key.size() < kSuffix) return Status::OK();
    const char* suffix = key.data() + key.size() - kSuffix;
    if (std::memcmp(suffix, newest_.data(), kSuffix) < 0) newest_.assign(suffix, kSuffix);
    return Status::OK();
  }

  Status Finish(UserCollectedProperties* properties) override {
    (*properties)[kName] = newest_;
    return Status::OK();
  }

  UserCollectedProperties GetReadableProperties() const override { return {}; }

 private:
  std::string newest_ = std::string(kSuffix, '\xff');
};

class Factory : public TablePropertiesCollectorFactory {
 public:
  const char* Name() const override { return kName; }
  TablePropertiesCollector* CreateTablePropertiesCollector(Context) override { return new Collector(); }
};

}  // namespace

// The handles of RocksDB's C interface begin with the options that they wrap (`db/c.cc`).
extern "C" void meridian_record_newest(Options* options) {
  options->table_properties_collector_factories.push_back(std::make_shared<Factory>());
}

extern "C" void meridian_skip_files_up_to(ReadOptions* options, uint64_t floor) {
  options->table_filter = [floor](const TableProperties& file) {
    const auto found = file.user_collected_properties.find(kName);
    // Files of earlier releases lack the property, and may have any version.
    if (found == file.user_collected_properties.end() || found->second.size() != kSuffix) return true;
    return Timestamp(found->second.data()) > floor;
  };
}
