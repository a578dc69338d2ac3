/* Replaces those of Lua's operations whose results depend on the processor or the compiler.
 *
 * A portable state (`src/portable.rs`) gets the results of GCC on x86-64, and any other state those
 * of Lua's own code. `build.rs` puts the calls in. */

#include <limits.h>
#include <math.h>
#include <stdbool.h>

#include "lauxlib.h"
#include "lstate.h"

bool bailiwick_is_new_state_portable(void);
unsigned int bailiwick_hash(const char *bytes, size_t len);
double bailiwick_power(double base, double exponent);
__attribute__((cold)) double bailiwick_nan(double a, double b);

#define is_portable(L) (G(L)->is_portable)
#define rarely(condition) __builtin_expect(condition, 0)
#define INLINE static inline __attribute__((always_inline))

#ifdef LUA_CORE

#define portable_luai_numpow(L, a, b) (is_portable(L) ? bailiwick_power(a, b) : luai_numpow(a, b))

#if defined(__x86_64__) && !defined(__AVX__)

/* These instructions define the results, and none fuses, so nothing needs a check. The compiler
 * only must not swap the operands: of two NaNs, the first one wins. */
#define in_order(instruction, a, b) \
  ({ double result = (a); __asm__(instruction " %1, %0" : "+x"(result) : "xm"(b)); result; })

#define portable_luai_numadd(L, a, b) in_order("addsd", a, b)
#define portable_luai_numsub(L, a, b) luai_numsub(a, b)
#define portable_luai_nummul(L, a, b) in_order("mulsd", a, b)
#define portable_luai_numdiv(L, a, b) luai_numdiv(a, b)
#define portable_luai_nummod(L, a, b) luai_nummod(a, b)

#else

/* The result of an operation on `a` and `b`, with defined bits if it is NaN. */
INLINE double settled(lua_State *L, double result, double a, double b) {
  return rarely(isnan(result)) && is_portable(L) ? bailiwick_nan(a, b) : result;
}

#define portable_luai_numadd(L, a, b) settled(L, luai_numadd(a, b), a, b)
#define portable_luai_numsub(L, a, b) settled(L, luai_numsub(a, b), a, b)
#define portable_luai_nummul(L, a, b) settled(L, luai_nummul(a, b), a, b)
#define portable_luai_numdiv(L, a, b) settled(L, luai_numdiv(a, b), a, b)

/* Inlined, it could share its product with the portable form, and would then not be fused. */
static __attribute__((noinline, unused)) double native_modulo(double a, double b) {
  return luai_nummod(a, b);
}

INLINE double portable_luai_nummod(lua_State *L, double a, double b) {
  if (rarely(!is_portable(L))) return native_modulo(a, b);
  /* Keeps the compiler from fusing the product with the subtraction. */
  volatile double product = floor(a / b) * b;
  return settled(L, a - product, a, b);
}

#endif
#endif

/* For a number that does not fit, x86-64 gives the lowest integer and ARM64 the nearest. */
INLINE long to_long(lua_State *L, double n) {
  return rarely(!(fabs(n) < 0x1p63)) && is_portable(L) ? LONG_MIN : (long)n;
}

INLINE int to_int(lua_State *L, double n) {
  return rarely(!(fabs(n) < 0x1p31)) && is_portable(L) ? INT_MIN : (int)n;
}

INLINE unsigned long to_unsigned(lua_State *L, double n) {
  if (!is_portable(L)) return (unsigned long)n;
  return n >= 0x1p63 ? to_long(L, n - 0x1p63) ^ LONG_MIN : to_long(L, n);
}

/* Pushes what a function of `math` has computed from its arguments. */
INLINE void push_computed(lua_State *L, double result) {
  if (rarely(isnan(result)) && is_portable(L))
    result = bailiwick_nan(lua_tonumber(L, 1), lua_tonumber(L, 2));
  lua_pushnumber(L, result);
}

/* C evaluates arguments in any order, which decides whose error is raised if both are bad. */
INLINE void check_second(lua_State *L) {
  if (is_portable(L)) luaL_checknumber(L, 2);
}

/* Writes what `%.14g` would for a small whole number, many times faster; false for other numbers. */
INLINE bool write_integer(char *out, double n) {
  if (signbit(n) || !(n < 1e14) || n != (double)(long)n) return false;
  long rest = (long)n;
  for (long power = 10; power <= rest; power *= 10) out++;
  *++out = '\0';
  do *--out = '0' + rest % 10; while (rest /= 10);
  return true;
}
