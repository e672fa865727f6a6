package webhook

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/bgp/flowspec/spelling"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	codeStale       = string(reason.Stale)
	codeSeqConflict = string(reason.SeqConflict)
	// ahead is how far an alert's times may lie in the future: clocks differ, and a number far ahead would make every
	// later signal of the attack an old one.
	ahead = time.Hour
)

// alerts are those in a body of Alertmanager's webhook, version 4, or of Grafana's, version 1, which has all of its fields.
func alerts(body any) ([]any, error) {
	object, ok := body.(map[string]any)
	if !ok {
		return nil, malformed("body", "it is not an object", "post what Alertmanager posts")
	}
	switch version := object["version"]; version {
	case "4", "1":
	case nil:
		return nil, malformed("version", "it is missing: neither Alertmanager nor Grafana made this", "post what Alertmanager posts, version 4")
	default:
		return nil, malformed("version", fmt.Sprintf("version %q of Alertmanager's webhook is not known", spelling.Short(fmt.Sprint(version))), "post version 4")
	}
	list, ok := object["alerts"].([]any)
	if !ok {
		return nil, malformed("alerts", "it is not a list", "post what Alertmanager posts")
	}
	return list, nil
}

// truncated says how many alerts of the group were not sent; nobody will ever hear of them.
func truncated(body any) string {
	object, _ := body.(map[string]any) // alerts has seen that it is one
	if n, _ := object["truncatedAlerts"].(float64); n > 0 {
		return fmt.Sprintf("; %v more alerts of the group were left out by the sender: remove max_alerts there", n)
	}
	return ""
}

// alert reads one alert of Alertmanager's webhook, version 4. The attack's id is the alert's fingerprint, which is that
// of its labels; without one it is made of them here. A time that cannot be right is taken for now: an attack is not lost for a clock.
//
// Alertmanager says the same again and again while an alert fires, from several instances, and keeps no count. So the
// numbers come from the alert's own times, in ns:
//
//   - Firing is a start with the time at which the alert began, and the milliseconds since then on top: what it says may have
//     changed (a rate in an annotation, or the targets). They count as nanoseconds, so that it stays below the end even if the
//     clocks of Prometheus and of this node differ.
//
//   - Resolved is an end with the time at which it ended, a second after the beginning at least. It is never an old one
//     unless the alert has fired again since.
//
//   - Firing with an older number than that is the newest there is: Alertmanager resolves an alert by itself when it hears
//     nothing of Prometheus, and fires it again with its old start; a second Prometheus may have seen it earlier.
//
// An end that is older than what fires now stays old, and the verdict says so.
func (r *reading) alert(item any, received time.Time) thing {
	alert, ok := item.(map[string]any)
	if !ok {
		r.bad("alerts", "one of them is not an object", "post what Alertmanager posts")
		return r.thing()
	}
	// Optional parts that an expression may look into.
	for _, key := range []string{"labels", "annotations"} {
		if _, ok := alert[key].(map[string]any); !ok && alert[key] == nil {
			alert[key] = map[string]any{}
		}
	}
	id, _ := alert["fingerprint"].(string)
	if labels, _ := alert["labels"].(map[string]any); id == "" && len(labels) > 0 {
		sum := sha256.Sum256([]byte(fmt.Sprint(labels))) // printed in the order of their names
		id = hex.EncodeToString(sum[:8])
	}
	if id == "" {
		r.bad("fingerprint", "it is missing", "post what Alertmanager posts")
	}
	starts := r.instant(alert, "startsAt", received)
	s := &pb.Signal{AttackId: id, Kind: pb.SignalKind_SIGNAL_KIND_START, Drill: r.truth(fieldDrill)}
	s.Seq = uint64(max(starts.UnixNano(), 0) + max(received.Sub(starts).Milliseconds(), 0))
	switch status, _ := alert["status"].(string); status {
	case "firing":
	case "resolved":
		ends := r.instant(alert, "endsAt", received)
		s.Kind = pb.SignalKind_SIGNAL_KIND_END
		s.Seq = uint64(max(ends.UnixNano(), starts.Add(time.Second).UnixNano(), 0))
		return r.thing(s)
	default:
		r.bad("status", fmt.Sprintf("%q is not firing or resolved", spelling.Short(status)), "post what Alertmanager posts")
		return r.thing()
	}
	s.DetectedAt = timestamppb.New(starts)
	r.describe(s)
	latest := proto.CloneOf(s)
	latest.Seq = 0 // it holds as it comes
	return r.thing(s, latest)
}

// instant reads a time of an alert; now if it cannot be right.
func (r *reading) instant(alert map[string]any, key string, now time.Time) time.Time {
	text, _ := alert[key].(string)
	t, err := time.Parse(time.RFC3339Nano, text)
	switch {
	case err != nil:
		r.skip(key, fmt.Sprintf("%q is not a time", spelling.Short(text)), "post what Alertmanager posts")
	case t.Before(time.Unix(0, 0)), t.After(now.Add(ahead)):
		r.skip(key, fmt.Sprintf("%s is no time of an attack", t.Format(time.RFC3339)), "set the clocks")
	default:
		return t
	}
	return now
}
