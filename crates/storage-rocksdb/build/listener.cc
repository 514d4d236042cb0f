// Keeps an engine writable after a compaction has met a bad block, and names the compaction's files.
//
// RocksDB would refuse all writes until it is opened again. With this listener it repeats the compaction each second,
// which succeeds once `mend.rs` has removed the block. The Rust bindings have no listeners, so this one is registered
// under a name, and an options file asks for it.
#include <cstdio>

#include "rocksdb/db.h"
#include "rocksdb/listener.h"
#include "rocksdb/utilities/object_registry.h"

namespace {

using namespace ROCKSDB_NAMESPACE;

constexpr char kName[] = "meridian.bad_blocks";

class BadBlocks : public EventListener {
 public:
  const char* Name() const override { return kName; }

  void OnBackgroundError(BackgroundErrorReason reason, Status* error) override {
    // A failed compaction changes no file, so nothing is lost by going on.
    if (reason == BackgroundErrorReason::kCompaction && error->IsCorruption()) *error = Status::OK();
  }

  void OnCompactionCompleted(DB* db, const CompactionJobInfo& job) override {
    if (!job.status.IsCorruption()) return;
    // If the list can't be written or is read too early, the next attempt writes it again.
    if (FILE* list = std::fopen((db->GetName() + "/suspects").c_str(), "we")) {
      for (const std::string& file : job.input_files) std::fprintf(list, "%s\n", file.c_str());
      std::fclose(list);
    }
  }
};

[[maybe_unused]] const auto& kRegistered = ObjectLibrary::Default()->AddFactory<EventListener>(
    kName, [](const std::string&, std::unique_ptr<EventListener>* owner, std::string*) {
      owner->reset(new BadBlocks());
      return owner->get();
    });

}  // namespace
