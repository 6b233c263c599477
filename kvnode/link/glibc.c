/* Replacements for functions that glibc 2.34 lacks; see build.rs. */

/* Not from <stdlib.h>, which renames it to __isoc23_strtol in C23, the default since GCC 15. */
long strtol(const char *text, char **end, int base);

/* mimalloc parses its options with it, in base 10. C23 only added the prefix 0b in bases 0 and 2. */
long __wrap___isoc23_strtol(const char *text, char **end, int base) {
    return strtol(text, end, base);
}
