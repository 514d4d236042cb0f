// The static C++ runtime calls arc4random() for std::random_device, which would make the binary need glibc 2.36. With
// this definition it also runs on Ubuntu 22.04.
#include <stdint.h>
#include <unistd.h>

extern "C" __attribute__((weak, visibility("hidden"))) uint32_t arc4random() noexcept {
  uint32_t value;
  if (getentropy(&value, sizeof value) != 0) __builtin_abort();
  return value;
}
