package bgp

import (
	"fmt"
	"strings"

	"github.com/tidegate/tidegate/bgp/internal/guard"
	"github.com/tidegate/tidegate/bgp/internal/session"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// failure describes why a session ended or did not come up. The text is for operators; code must
// base its decisions on cause alone.
type failure struct {
	cause failureCause
	text  string
}

// failureCause classifies a failure.
type failureCause int

const (
	causeOther          failureCause = iota
	causeNotification                // one side ended the session with a NOTIFICATION
	causeSilence                     // the router did not answer, and TTL security is off
	causeSilenceWithTTL              // the router did not answer, and TTL security is on
)

// noResponseCause returns the failure cause for a router that did not respond. The advice to the
// operator depends on TTL security, so an earlier failure no longer applies once that setting has
// changed.
func noResponseCause(r *wanted.Router) failureCause {
	if r.TTLSecurity {
		return causeSilenceWithTTL
	}
	return causeSilence
}

// noResponseFailure returns the failure for a router that did not respond.
func noResponseFailure(r *wanted.Router, text string) failure {
	return failure{cause: noResponseCause(r), text: text}
}

// localCloseFailure returns the failure for a session that this node ended with a NOTIFICATION.
func localCloseFailure(text string) failure {
	return failure{cause: causeNotification, text: weEndedPrefix + text}
}

// explainFailedAttempt returns a failure that explains to a network engineer why a session did not
// come up.
func explainFailedAttempt(ev session.Ended, r *wanted.Router, own *Config) failure {
	switch {
	case ev.DialError != nil:
		return failure{text: explainDialError(ev.DialError.Error(), r)}
	case ev.Failed != nil || ev.Received != nil:
		return explainSessionEnd(ev, r, own)
	case ev.Sent.HoldTimerExpired():
		return noResponseFailure(r, explainSilentSession(r))
	case ev.Sent != nil:
		return localCloseFailure(sentNotificationText(ev.Sent.Codes(), r))
	case !ev.ClosedSilently():
		return failure{text: "the router sent an unexpected message instead of a KEEPALIVE after its OPEN"}
	default:
		return failure{text: "the router closed the connection before the session was up; " +
			"check that this node is configured as a neighbour and not shut down, that the source address, " +
			"AS and TTL match, and that no other session uses this node's address"}
	}
}

// explainDialError translates the text of a TCP dial error into its likely cause, given the
// router's MD5 and TTL security settings.
func explainDialError(detail string, r *wanted.Router) string {
	switch {
	case strings.Contains(detail, "refused"):
		return fmt.Sprintf("the router refuses connections to TCP port %d: BGP is not running there, or an access list rejects this node",
			guard.PortOf(r))
	case strings.Contains(detail, "timeout") && r.Password != "" && r.TTLSecurity:
		return "no answer from the router: most likely the MD5 passwords differ or TTL security is set only on this node; " +
			"otherwise the router is not reachable"
	case strings.Contains(detail, "timeout") && r.Password != "":
		return "no answer from the router: most likely the MD5 passwords differ; otherwise the router is not reachable"
	case strings.Contains(detail, "timeout") && r.TTLSecurity:
		return "no answer from the router: most likely TTL security is set only on this node or the router is more than one hop away; " +
			"otherwise it is not reachable"
	case strings.Contains(detail, "timeout"):
		return "no answer from the router: it is not reachable, or it requires an MD5 password or TTL security that this node does not use"
	case strings.Contains(detail, "unreachable"), strings.Contains(detail, "no route"):
		return "there is no route to the router"
	case strings.Contains(detail, "cannot assign"):
		return "the configured source address does not exist on this machine"
	default:
		return "cannot connect: " + detail
	}
}

const (
	// routerEndedPrefix starts the error text for a NOTIFICATION that the router sent.
	routerEndedPrefix = "the router ended the session: "
	// weEndedPrefix starts the error text for a NOTIFICATION that this node sent.
	weEndedPrefix = "we ended the session: "
)

// sentNotificationText explains a NOTIFICATION that this node sent before the session was
// established. codes has the form "code/subcode".
func sentNotificationText(codes string, r *wanted.Router) string {
	switch codes {
	case "2/2":
		return fmt.Sprintf("wrong AS: the router is not in AS %d as configured; correct asn in its Router document", r.ASN)
	case "2/3":
		return "wrong router id: the router's id is 0 or the same as this node's; " +
			"change it on the router, or change bgp.router_id in the config file"
	case "2/6":
		return "the router proposes a hold time of 1 or 2 s; set 3 s or more on the router"
	case "5/1":
		return "the router replied to our OPEN with an unexpected message; " +
			"see its log, and check this node's address, AS and address families on the router"
	default:
		return "notification " + codes + " (RFC 4271 section 4.5)"
	}
}

// receivedNotificationText explains a NOTIFICATION from the router (RFC 4271 section 4.5, RFC
// 4486), and suggests a fix if one is known. codes has the form "code/subcode".
func receivedNotificationText(codes string, r *wanted.Router, own *Config) string {
	switch codes {
	case "2/2":
		return fmt.Sprintf("wrong AS: the router expects a different AS number from this node; "+
			"set AS %d for this neighbour on the router, or correct bgp.asn in the config file", own.ASN)
	case "2/3":
		return "wrong router id: both sides use the same one, or it is 0; change bgp.router_id in the config file"
	case "2/6":
		return fmt.Sprintf("the router requires a longer hold time than the proposed %s; "+
			"lower its minimum hold time for this neighbour, or raise hold_time in its Router document", own.holdTimeFor(r))
	case "2/7":
		return fmt.Sprintf("the router lacks a requested capability, most likely %[1]s; "+
			"activate %[1]s for this neighbour on the router, or correct families in its Router document", capabilityName(r))
	case "3/0", "3/1", "3/2", "3/3", "3/4", "3/5", "3/6", "3/8", "3/9", "3/10", "3/11":
		return "it rejected an UPDATE as malformed (error " + codes + ")"
	case "4/0":
		return "hold timer expired"
	case "6/1":
		return "the maximum number of prefixes was reached"
	case "6/2":
		return "administrative shutdown"
	case "6/3":
		return "the neighbour was removed from the configuration"
	case "6/4":
		return "administrative reset"
	case "6/5":
		return "connection rejected; the neighbour may be shut down"
	case "6/7":
		return "connection collision: the router has another session with this node's address (an earlier one " +
			"whose hold timer has not expired, one for another kind of route, or another node's); " +
			"give each node a " + sourceAddressConfigKey(r) + " of its own, and a separate source address for " +
			"each of its sessions with the router"
	case "6/8":
		return "out of resources"
	default:
		return "notification " + codes + " (RFC 4271 section 4.5)"
	}
}

// sourceAddressConfigKey returns the key in the config file that sets the source address for the
// session with r.
func sourceAddressConfigKey(r *wanted.Router) string {
	var key string
	switch r.Carries {
	case wanted.RTBH:
		key = "bgp.rtbh_address"
	case wanted.Upstream:
		key = "bgp.upstream_address"
	default:
		key = "bgp.local_address"
	}
	if r.Address.Is6() {
		key += "_ipv6"
	}
	return key
}

// capabilityName returns the name of the multiprotocol capability that the session with r requires,
// for error messages.
func capabilityName(r *wanted.Router) string {
	switch r.Carries {
	case wanted.RTBH, wanted.Upstream:
		return "IPv4 or IPv6 unicast"
	default:
		return "FlowSpec"
	}
}

// explainSessionEnd returns a failure that explains to a network engineer why a session ended.
func explainSessionEnd(ev session.Ended, r *wanted.Router, own *Config) failure {
	switch {
	case ev.Failed != nil:
		return failure{text: "GoBGP failed: " + ev.Failed.Error()}
	case ev.Received != nil:
		text := routerEndedPrefix + receivedNotificationText(ev.Received.Codes(), r, own)
		if message := ev.Received.ShutdownCommunication(); message != "" {
			text += fmt.Sprintf("; shutdown message: %q", message)
		}
		return failure{cause: causeNotification, text: text}
	case ev.Sent.HoldTimerExpired():
		return failure{text: "the hold timer expired: nothing was received from the router"}
	case ev.Sent != nil:
		return localCloseFailure(ev.Sent.String())
	case ev.ClosedSilently():
		return failure{text: "the connection broke: the router closed it or restarted"}
	default:
		return failure{text: "the router sent an invalid BGP message"}
	}
}
