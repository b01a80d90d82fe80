/*
 * A PostgreSQL 18 library that runs chosen statements of a role as a superuser, as the libraries of
 * managed services do. It is for tests, and makes no attempt to be secure.
 *
 *   managed.role        the role whose members are elevated
 *   managed.statements  pieces of parse trees, as nodeToString() prints them, separated by "|"
 *   managed.afterwards  SQL that runs as a superuser after each such statement other than SET
 *
 * The servers' binaries come without headers, so the few declarations are here.
 */
#include <stdbool.h>
#include <stddef.h>
#include <string.h>

typedef unsigned int Oid;
typedef void UtilityFunction(void *statement, const char *text, bool is_read_only, int context,
                             void *parameters, void *environment, void *receiver, void *completion);

extern UtilityFunction *ProcessUtility_hook;
extern UtilityFunction standard_ProcessUtility;
extern bool IsTransactionState(void);
extern bool superuser(void);
extern const char *GetConfigOption(const char *name, bool may_be_missing, bool is_restricted);
extern Oid get_role_oid(const char *name, bool may_be_missing);
extern bool has_privs_of_role(Oid member, Oid role);
extern void GetUserIdAndSecContext(Oid *user, int *context);
extern void SetUserIdAndSecContext(Oid user, int context);
extern char *nodeToString(const void *node);
extern char *pstrdup(const char *text);
extern int SPI_connect(void);
extern int SPI_execute(const char *sql, bool is_read_only, long rows_max);
extern int SPI_finish(void);

enum { BOOTSTRAP_SUPERUSER = 10, LOCAL_USER_CHANGE = 1 };

struct ModuleMagic {
    int size, version, arguments_max, index_keys_max, name_bytes, passes_float8_by_value;
    char abi[32];
    const char *name, *module_version;
};

const struct ModuleMagic *Pg_magic_func(void) {
    static const struct ModuleMagic magic = {
        sizeof(struct ModuleMagic), 1800, 100, 32, 64, 1, "PostgreSQL", NULL, NULL};
    return &magic;
}

static bool is_listed(const char *tree) {
    char *rest = pstrdup(GetConfigOption("managed.statements", false, false));
    for (char *piece; (piece = strsep(&rest, "|")) != NULL;) {
        if (strstr(tree, piece) != NULL) {
            return true;
        }
    }
    return false;
}

/* After an error, PostgreSQL restores the user when it aborts the transaction. */
static void run_utility(void *statement, const char *text, bool is_read_only, int context,
                        void *parameters, void *environment, void *receiver, void *completion) {
    Oid user;
    int security;
    const char *tree = NULL;
    GetUserIdAndSecContext(&user, &security);
    if (IsTransactionState() && !superuser()) {
        const char *role = GetConfigOption("managed.role", false, false);
        tree = has_privs_of_role(user, get_role_oid(role, false)) ? nodeToString(statement) : NULL;
    }
    const bool is_elevated = tree != NULL && is_listed(tree);
    if (is_elevated) {
        SetUserIdAndSecContext(BOOTSTRAP_SUPERUSER, security | LOCAL_USER_CHANGE);
    }
    standard_ProcessUtility(statement, text, is_read_only, context, parameters, environment,
                            receiver, completion);
    if (!is_elevated) {
        return;
    }
    if (strstr(tree, "{VARIABLESETSTMT") == NULL) {
        SPI_connect();
        SPI_execute(GetConfigOption("managed.afterwards", false, false), false, 0);
        SPI_finish();
    }
    SetUserIdAndSecContext(user, security);
}

void _PG_init(void) {
    ProcessUtility_hook = run_utility;
}
