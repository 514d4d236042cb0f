// Chooses RocksDB's checksums by the processor at run time. Virtual machines often lack PCLMULQDQ, and some lack
// SSE 4.2. `units.rs` compiles the three variants.
#include "util/crc32c.h"

namespace ROCKSDB_NAMESPACE {

#define DECLARE_VARIANT(name)                                         \
  namespace name {                                                    \
  uint32_t Extend(uint32_t crc, const char* data, size_t length);     \
  uint32_t Crc32cCombine(uint32_t a, uint32_t b, size_t length_of_b); \
  }
DECLARE_VARIANT(crc32c_tables)
DECLARE_VARIANT(crc32c_sse42)
DECLARE_VARIANT(crc32c_pclmul)

namespace crc32c {
namespace {

struct Variant {
  decltype(&Extend) extend;
  // For the line "Fast CRC32 supported" of RocksDB's log.
  const char* description;
};

Variant Choose() {
  // A static constructor of RocksDB may get here before the one that fills in the processor's features.
  __builtin_cpu_init();
  if (!__builtin_cpu_supports("sse4.2")) {
    return {crc32c_tables::Extend, "Not supported on x86 without SSE 4.2"};
  }
  if (!__builtin_cpu_supports("pclmul")) {
    return {crc32c_sse42::Extend, "Supported on x86 with SSE 4.2"};
  }
  return {crc32c_pclmul::Extend, "Supported on x86 with SSE 4.2 and PCLMULQDQ"};
}

const Variant& Chosen() {
  static const Variant chosen = Choose();
  return chosen;
}

}  // namespace

uint32_t Extend(uint32_t crc, const char* data, size_t length) { return Chosen().extend(crc, data, length); }

uint32_t Crc32cCombine(uint32_t a, uint32_t b, size_t length_of_b) {
  return crc32c_tables::Crc32cCombine(a, b, length_of_b);
}

std::string IsFastCrc32Supported() { return Chosen().description; }

}  // namespace crc32c
}  // namespace ROCKSDB_NAMESPACE
