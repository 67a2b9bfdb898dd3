/* The PKCS#11 module MODULE with two limits that AWS documents for CloudHSM: every session is read-write, and the nonce
 * of GCM must be zeros, which the HSM overwrites. While a file `keeps-zeros` exists, it fails to overwrite them. */

#include <dlfcn.h>
#include <string.h>
#include <sys/random.h>
#include <unistd.h>

typedef unsigned long number;
struct gcm { char *nonce; };
struct mechanism { number type; struct gcm *gcm; };

/* CK_FUNCTION_LIST of version 2.40. */
static struct functions {
    void *version, *before[12];
    number (*open_session)(number, number, void *, void *, number *);
    void *between[16];
    number (*encrypt_init)(number, struct mechanism *, number);
    void *after[38];
} *real, strict;

enum { RW_SESSION = 2, FUNCTION_FAILED = 6, MECHANISM_PARAM_INVALID = 0x71, NONCE_BYTES = 12 };

static number open_session(number slot, number flags, void *application, void *notify, number *session) {
    return flags & RW_SESSION ? real->open_session(slot, flags, application, notify, session) : FUNCTION_FAILED;
}

static number encrypt_init(number session, struct mechanism *mechanism, number key) {
    static const char zeros[NONCE_BYTES];
    char *nonce = mechanism->gcm->nonce;
    if (memcmp(nonce, zeros, NONCE_BYTES) != 0) return MECHANISM_PARAM_INVALID;
    if (access("keeps-zeros", F_OK) != 0 && getrandom(nonce, NONCE_BYTES, 0) != NONCE_BYTES) return FUNCTION_FAILED;
    return real->encrypt_init(session, mechanism, key);
}

number C_GetFunctionList(struct functions **list) {
    number (*get)(struct functions **) = dlsym(dlopen(MODULE, RTLD_NOW), "C_GetFunctionList");
    number status = get(&real);
    strict = *real;
    strict.open_session = open_session;
    strict.encrypt_init = encrypt_init;
    *list = &strict;
    return status;
}
