package probe

import (
	"fmt"
	"slices"
)

// A kind is a kind of finding. Programs rely on its code.
type kind struct {
	code    string
	verdict Verdict
	format  string
	causes  []string
}

// kinds has every kind, for docs/reference/findings.md.
var kinds []*kind

func define(code string, verdict Verdict, format string, causes []string) *kind {
	k := &kind{code, verdict, format, causes}
	kinds = append(kinds, k)
	return k
}

func (k *kind) found(args ...any) []Finding {
	return []Finding{{k.code, fmt.Sprintf(k.format, args...), k.causes, k.verdict}}
}

// in reports whether one of the findings has the code of k.
func (k *kind) in(found []Finding) bool {
	return slices.ContainsFunc(found, func(f Finding) bool { return f.Code == k.code })
}

const (
	inShadowMode = "The limit is in shadow mode. Run tokenring limits set LIMIT --shadow=false, or remove shadow_mode from an Envoy rule."
	fromCache    = "A cache responds in place of the site. Probe a URL that is not cached, or the server behind the cache."
	notCounted   = "--counts, or the middleware's option counts, refunds such responses. Send a request that counts, such as a failed login."
	refillsFast  = "The limit refills about as fast as the probe sends. Probe from a nearer host, or give your key an override with a lower rate."
	noCluster    = "The nodes have not formed one cluster. Compare tokenring members on each, and check --join and --cluster."
	sharedProxy  = "All clients share the address of a proxy. Add that proxy to the trusted proxies."
	oneServer    = "One of the site's servers lacks the limit. Probe each server by its own address."
)

// failsOpen has the reasons for which a gateway or middleware lets requests pass without a check.
var failsOpen = []string{
	"The limit is not defined on the nodes. Compare its name with tokenring limits get.",
	"The nodes refuse the caller. Run tokenring doctor, then mend the caller's token, --trusted-callers or --envoy-callers.",
	"The caller cannot reach the nodes. Check their addresses and tokenring health. With TLS, check https://, the CA file and the server name.",
}

// noLimit has the reasons for which a request passes without rate limit headers.
var noLimit = []string{
	"The gateway or middleware skips this route or method. Add the limit to it.",
	"In nginx, an add_header in the location hides the inherited rate limit headers. Repeat their lines there.",
	inShadowMode,
	"Your key or its plan is unlimited. Look it up with tokenring key show --all-limits KEY.",
}

// Findings of a site that is limited.
var (
	oneBucket  = define("one_bucket", Limited, "The requests were checked under %s, and shared one bucket.", nil)
	usedBucket = define("one_bucket", Limited, oneBucket.format+" It was already in use.", []string{
		"If those requests were not yours, all clients may share the address of a proxy. Run tokenring top LIMIT, and add that " +
			"proxy to the trusted proxies.",
	})
	deniedAfter = define("denied", Limited, "The site allowed %d requests, and then denied the rest. It hides its rate limit headers.", []string{
		"If that is a multiple of your limit, the nodes may not have formed one cluster. Compare tokenring members on each.",
	})
	alsoChecked      = define("also_checked", Limited, "The requests were also checked under %s, but refills or other traffic hide its count.", nil)
	forgeriesIgnored = define("forgeries_ignored", Limited, "The forged headers changed nothing.", nil)
)

// Findings of a site that is not limited.
var (
	unchecked = define("unchecked", NotLimited, "%d of %d requests passed without a check.", slices.Concat(failsOpen, []string{
		"The key's owner responds too late. Run tokenring members.", oneServer,
	}))
	neverDenied = define("never_denied", NotLimited, "None of %d requests in %.1f s was denied or had rate limit headers.",
		slices.Concat(noLimit, []string{
			"The gateway fails open without marking the response, as Envoy and Traefik do. Read its log, and run tokenring doctor.",
			"The site hides the headers, and its limit allows that many. Raise --max-requests.", fromCache,
		}))
	notEnforced = define("not_enforced", NotLimited, "Requests passed although their bucket was empty.", []string{
		inShadowMode, "The site ignores the result of its check. Make it respond with 429.",
	})
	separateBuckets = define("separate_buckets", NotLimited, "The requests did not share one bucket of %s.", []string{
		noCluster,
		"The key differs between requests: it has a port or a new session, or is the address of one of several proxies. " +
			"Run tokenring top LIMIT, then mend the key or the trusted proxies.",
		"The check is a dry run, or costs nothing. Remove that option.", notCounted, fromCache,
		"This host has several outgoing addresses. Run the probe from another host.",
	})
	believedAddress = define("forged_address", Evadable, "A client can choose its address: a forged header (%s) got another bucket.", []string{
		"This host is a trusted proxy, as loopback often is. Run the probe from another host.",
		"The site trusts every sender of the header. List only your proxies in --trusted-proxies, the middleware's trusted_proxies, " +
			"nginx's set_real_ip_from or Express's \"trust proxy\". Use ProxyFix only behind a proxy.",
		"A trusted proxy passes the client's header on. Make it replace the header.",
		"The site reads a CDN's header, but can be reached without the CDN. Accept traffic only from the CDN.",
	})
	believedPlan = define("forged_plan", Evadable, "A client can choose its plan: a forged header (%s) changed the limit.", []string{
		"The gateway passes the header of plan_from on. Make it set or remove that header on every request.",
		"The application takes the plan from a header. Take it from the authenticated customer.",
		"This host is a trusted proxy. Run the probe from another host.",
	})
	believedHeader = define("forged_header", Evadable, "A forged header (%s) got another bucket or limit.", []string{
		"The key or the plan comes from that header. Verify it before the check, or make the gateway replace it.",
	})
)

// Findings that leave the verdict open.
var (
	unreachable = define("unreachable", Unknown, "A request got no response: %s.", []string{
		"The URL is wrong, or the site is down or slow. Try it with curl --noproxy '*', since the probe uses no proxy.",
	})
	redirect = define("redirect", Unknown, "The site responds with a redirect (%d), which the probe does not follow.", []string{
		"The page has another URL, such as one with https:// or a final slash. Probe the Location that curl -i shows.",
		"The page needs a login. Send a cookie or a key with -H.",
	})
	errorStatus = define("error_status", Unknown, "The site responded with status %d and no rate limit headers.", []string{
		"The request is refused before its check. Mend the URL, the method (-X), the body (-d) or the credentials (-H).",
		"The application is down, or the site fails closed. Read its log, and run tokenring doctor.",
	})
	noHeaders = define("no_headers", Unknown, "No allowed request got rate limit headers: the site is not limited, or hides them, as Traefik always does. "+
		"To tell which, use --exhaust, with --max-requests well above the limit.", noLimit)
	degraded = define("degraded", Unknown, "%d of %d requests were not decided by the owner of their key.", slices.Concat([]string{
		"A node was slow for a moment. Run the probe again.", oneServer,
	}, failsOpen))
	cache     = define("cache", Unknown, "The requests were not counted in one bucket, but the responses may be from a cache.", []string{fromCache})
	exhausted = define("exhausted", Unknown, "The site denies these requests, but too few passed to show that they share one bucket.", []string{
		"The key was already exhausted, locked or banned. Wait for its Retry-After and a few tokens more, " +
			"send another key with -H, or reset a test key with tokenring key reset.",
		sharedProxy,
		"The site fails closed. Run tokenring doctor.",
	})
	refills = define("refills", Unknown, "The requests were checked under %s, but too many tokens came back to show that they share one bucket.",
		[]string{refillsFast, "A period or a slot has just ended. Run the probe again.", noCluster})
	busy = define("busy", Unknown, "The requests were checked under %s, but other traffic hides whether they share one bucket.", []string{
		"Others use the same key. Send another one with -H, or probe at a quieter time.", sharedProxy})
	refunded    = define("refunded", Unknown, "The requests were checked under %s, but its tokens did not go down.", []string{notCounted, fromCache, noCluster})
	passesAgain = define("refills", Unknown, "After the first denial, %d of %d requests passed.", []string{refillsFast, oneServer, noCluster})
	untested    = define("untested", Unknown, "The requests were checked, but the responses do not show whether a forged header (%s) is ignored.",
		[]string{refillsFast, "The probe has run out of requests. Use --exhaust, or raise --max-requests."})
	planRead = define("plan_read", Unknown, "The site reads X-Plan or X-Tier from the client: it refused an invalid plan with status 400.", []string{
		"The application takes the plan from that header. Name one of your plans to confirm it, as in --forge 'X-Plan: gold'.",
	})
	notExhausted = define("not_exhausted", Unknown, "None of %d requests was denied, so --exhaust has not confirmed the limit.", []string{
		"The limit allows that many, or delays requests. Raise --max-requests, or leave out --exhaust.",
		"A lower limit, which is not named above, is not enforced. " + inShadowMode,
	})
)
