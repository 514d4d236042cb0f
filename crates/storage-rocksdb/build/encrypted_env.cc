// An Env whose files are encrypted. It only moves bytes: `src/encryption/env.rs` has the keys, the header and the
// cipher.
//
// It uses RocksDB's encrypted files, but not `NewEncryptedFS`. That one writes a second header into a reopened file,
// and gives a file that is shorter than its header a size near 2^64.
#include <cstdint>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "rocksdb/env.h"
#include "rocksdb/env_encryption.h"
#include "rocksdb/file_system.h"

// A copy of the private type in `db/c.cc`, which `rocksdb_env_destroy` deletes.
struct rocksdb_env_t {
  ROCKSDB_NAMESPACE::Env* rep;
  bool is_default;
};

// Must match `Hooks` in `env.rs`, which documents the fields.
struct MeridianHooks {
  const void* keys;
  size_t header_bytes;
  bool (*is_plain)(const char* path, size_t length);
  void* (*write_header)(const void* keys, char* header);
  void* (*read_header)(const void* keys, const char* header, bool* is_damaged);
  void (*apply)(const void* cipher, uint64_t offset, char* bytes, size_t length);
  void (*drop_cipher)(void* cipher);
  void (*drop_keys)(const void* keys);
};

namespace {

using namespace ROCKSDB_NAMESPACE;

// Owns the cipher of one file. Rust gets whole buffers, so the methods for single blocks are never called.
class Stream : public BlockAccessCipherStream {
 public:
  Stream(const MeridianHooks& hooks, void* cipher) : cipher_(cipher, hooks.drop_cipher), apply_(hooks.apply) {}

  size_t BlockSize() override { return 1; }

  Status Encrypt(uint64_t offset, char* bytes, size_t length) override {
    if (length > 0) apply_(cipher_.get(), offset, bytes, length);
    return Status::OK();
  }

  Status Decrypt(uint64_t offset, char* bytes, size_t length) override { return Encrypt(offset, bytes, length); }

 protected:
  void AllocateScratch(std::string&) override {}
  Status EncryptBlock(uint64_t, char*, char*) override { return Status::NotSupported(); }
  Status DecryptBlock(uint64_t, char*, char*) override { return Status::NotSupported(); }

 private:
  std::unique_ptr<void, decltype(MeridianHooks::drop_cipher)> cipher_;
  decltype(MeridianHooks::apply) apply_;
};

class EncryptedFiles : public FileSystemWrapper {
 public:
  explicit EncryptedFiles(const MeridianHooks& hooks) : FileSystemWrapper(FileSystem::Default()), hooks_(hooks) {}
  ~EncryptedFiles() override { hooks_.drop_keys(hooks_.keys); }

  const char* Name() const override { return "meridian.encrypted"; }

  IOStatus NewSequentialFile(const std::string& path, const FileOptions& options,
                             std::unique_ptr<FSSequentialFile>* result, IODebugContext* debug) override {
    if (IsPlain(path)) return target()->NewSequentialFile(path, options, result, debug);
    std::unique_ptr<FSSequentialFile> file;
    std::unique_ptr<BlockAccessCipherStream> stream;
    IOStatus status = ReadHeader(path, options, &stream, debug);
    if (status.ok()) status = target()->NewSequentialFile(path, options, &file, debug);
    if (status.ok()) status = file->Skip(hooks_.header_bytes);
    if (status.ok()) {
      result->reset(new EncryptedSequentialFile(std::move(file), std::move(stream), hooks_.header_bytes));
    }
    return status;
  }

  IOStatus NewRandomAccessFile(const std::string& path, const FileOptions& options,
                               std::unique_ptr<FSRandomAccessFile>* result, IODebugContext* debug) override {
    if (IsPlain(path)) return target()->NewRandomAccessFile(path, options, result, debug);
    std::unique_ptr<FSRandomAccessFile> file;
    std::unique_ptr<BlockAccessCipherStream> stream;
    IOStatus status = ReadHeader(path, options, &stream, debug);
    if (status.ok()) status = target()->NewRandomAccessFile(path, options, &file, debug);
    if (status.ok()) {
      result->reset(new EncryptedRandomAccessFile(std::move(file), std::move(stream), hooks_.header_bytes));
    }
    return status;
  }

  IOStatus NewWritableFile(const std::string& path, const FileOptions& options,
                           std::unique_ptr<FSWritableFile>* result, IODebugContext* debug) override {
    if (IsPlain(path)) return target()->NewWritableFile(path, options, result, debug);
    std::unique_ptr<FSWritableFile> file;
    IOStatus status = target()->NewWritableFile(path, options, &file, debug);
    // Recovery reads a write-ahead log that was never synced. Its header must be durable before any record, or a loss
    // of power could pass for damage. Other files are not read unless they were synced.
    const bool is_log = path.size() >= 4 && path.compare(path.size() - 4, 4, ".log") == 0;
    return status.ok() ? WriteHeader(std::move(file), options, is_log, result, debug) : status;
  }

  // The new salt turns the old records into noise. After a loss of power the file has either header, and both are
  // sound.
  IOStatus ReuseWritableFile(const std::string& path, const std::string& old_path, const FileOptions& options,
                             std::unique_ptr<FSWritableFile>* result, IODebugContext* debug) override {
    std::unique_ptr<FSWritableFile> file;
    IOStatus status = target()->ReuseWritableFile(path, old_path, options, &file, debug);
    return status.ok() ? WriteHeader(std::move(file), options, false, result, debug) : status;
  }

  // No offset may be written twice under one salt. RocksDB does without these three: it reopens a file only to sync it
  // before an ingestion, which `files.rs` does itself, or to free space that was allocated ahead.
  IOStatus ReopenWritableFile(const std::string& path, const FileOptions&, std::unique_ptr<FSWritableFile>*,
                              IODebugContext*) override {
    return WrittenOnce(path);
  }

  IOStatus NewRandomRWFile(const std::string& path, const FileOptions&, std::unique_ptr<FSRandomRWFile>*,
                           IODebugContext*) override {
    return WrittenOnce(path);
  }

  IOStatus Truncate(const std::string& path, size_t, const IOOptions&, IODebugContext*) override {
    return WrittenOnce(path);
  }

  IOStatus GetFileSize(const std::string& path, const IOOptions& options, uint64_t* size,
                       IODebugContext* debug) override {
    IOStatus status = target()->GetFileSize(path, options, size, debug);
    if (status.ok()) *size = WithoutHeader(path, *size);
    return status;
  }

  IOStatus GetChildrenFileAttributes(const std::string& folder, const IOOptions& options,
                                     std::vector<FileAttributes>* files, IODebugContext* debug) override {
    IOStatus status = target()->GetChildrenFileAttributes(folder, options, files, debug);
    if (!status.ok()) return status;
    for (FileAttributes& file : *files) file.size_bytes = WithoutHeader(file.name, file.size_bytes);
    return status;
  }

 private:
  static IOStatus WrittenOnce(const std::string& path) {
    return IOStatus::NotSupported("an encrypted file is written only once", path);
  }

  bool IsPlain(const std::string& path) const { return hooks_.is_plain(path.data(), path.size()); }

  uint64_t WithoutHeader(const std::string& path, uint64_t size) const {
    if (IsPlain(path)) return size;
    return size > hooks_.header_bytes ? size - hooks_.header_bytes : 0;
  }

  IOStatus ReadHeader(const std::string& path, const FileOptions& options,
                      std::unique_ptr<BlockAccessCipherStream>* stream, IODebugContext* debug) const {
    // The encrypted files decrypt in place, in a buffer of any alignment.
    if (options.use_mmap_reads || options.use_direct_reads) return IOStatus::InvalidArgument("unbuffered read", path);
    std::unique_ptr<FSRandomAccessFile> file;
    // One more byte tells whether the file has contents.
    std::string header(hooks_.header_bytes + 1, '\0');
    Slice read;
    IOStatus status = target()->NewRandomAccessFile(path, options, &file, debug);
    if (status.ok()) status = file->Read(0, header.size(), options.io_options, &read, header.data(), debug);
    if (!status.ok()) return status;
    bool is_damaged = false;
    void* cipher = read.size() < header.size()
                       // A crash has left the file empty. It has nothing to decrypt, so any cipher does.
                       ? hooks_.write_header(hooks_.keys, header.data())
                       : hooks_.read_header(hooks_.keys, read.data(), &is_damaged);
    if (is_damaged) return IOStatus::Corruption("damaged header of encryption", path);
    if (cipher == nullptr) return IOStatus::IOError("unknown data key", path);
    stream->reset(new Stream(hooks_, cipher));
    return status;
  }

  IOStatus WriteHeader(std::unique_ptr<FSWritableFile> file, const FileOptions& options, bool syncs,
                       std::unique_ptr<FSWritableFile>* result, IODebugContext* debug) const {
    std::string header(hooks_.header_bytes, '\0');
    auto stream = std::make_unique<Stream>(hooks_, hooks_.write_header(hooks_.keys, header.data()));
    IOStatus status = file->Append(header, options.io_options, debug);
    if (status.ok() && syncs) status = file->Sync(options.io_options, debug);
    if (status.ok()) result->reset(new EncryptedWritableFile(std::move(file), std::move(stream), header.size()));
    return status;
  }

  const MeridianHooks hooks_;
};

}  // namespace

// The Env takes over `hooks->keys`, and shares the threads of the default Env.
extern "C" rocksdb_env_t* meridian_encrypted_env(const MeridianHooks* hooks) {
  return new rocksdb_env_t{NewCompositeEnv(std::make_shared<EncryptedFiles>(*hooks)).release(), false};
}
