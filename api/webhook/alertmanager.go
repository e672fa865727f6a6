package webhook

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	codeStale       = string(reason.Stale)
	codeSeqConflict = string(reason.SeqConflict)
	// maxClockAhead is how far in the future an alert's timestamps may be. It allows for clock
	// skew. A limit is needed because sequence numbers are derived from these times, and one that
	// is far ahead would make all later signals of the attack stale.
	maxClockAhead = time.Hour
)

// extractAlerts returns the alerts in a webhook body from Alertmanager (version 4) or from Grafana
// (version 1), whose format includes all of Alertmanager's fields.
func extractAlerts(body any) ([]any, error) {
	object, ok := body.(map[string]any)
	if !ok {
		return nil, malformedError("body", "it is not an object", "send an Alertmanager webhook payload")
	}
	switch version := object["version"]; version {
	case "4", "1":
	case nil:
		return nil, malformedError("version", "it is missing, so the body is not from Alertmanager or Grafana",
			"send an Alertmanager webhook payload, version 4")
	default:
		return nil, malformedError("version",
			fmt.Sprintf("version %q of Alertmanager's webhook is not supported", spelling.Short(fmt.Sprint(version))), "send a payload of version 4")
	}
	list, ok := object["alerts"].([]any)
	if !ok {
		return nil, malformedError("alerts", "it is not a list", "send an Alertmanager webhook payload")
	}
	return list, nil
}

// truncationWarning returns a warning with the number of alerts that the sender omitted from the
// group, or an empty string if it omitted none. The omitted alerts are never delivered.
func truncationWarning(body any) string {
	object, _ := body.(map[string]any) // extractAlerts has already checked the type.
	if n, _ := object["truncatedAlerts"].(float64); n > 0 {
		return fmt.Sprintf("; %v more alerts of the group were omitted by the sender: remove max_alerts from its configuration", n)
	}
	return ""
}

// buildFromAlert converts one alert from Alertmanager's webhook (version 4) to a signal. The attack
// ID is the alert's fingerprint, or a hash of its labels if it has none. An implausible timestamp
// is replaced by the receive time, so that a wrong clock does not cause an attack to be missed.
//
// Several Alertmanager instances may repeat a firing alert, and alerts have no sequence numbers.
// The signal's sequence number is therefore derived from the alert's timestamps, in nanoseconds:
//   - A firing alert becomes a start signal. Its number is the start time plus one for each
//     millisecond since then, so that a repeat with a changed rate or changed targets counts as
//     newer. The slow growth keeps the number below that of the end signal, even if the clocks of
//     Prometheus and this node differ.
//   - A resolved alert becomes an end signal. Its number is the end time, but at least one second
//     after the start time. It is stale only if the alert has fired again since.
//   - A firing alert whose number is rejected as stale is resent with the number 0, which counts as
//     the newest signal. This is needed because Alertmanager resolves an alert when Prometheus
//     stops sending it, and later fires it again with the old start time. A second Prometheus may
//     also report an earlier start.
//
// An end signal that is older than the currently firing alert stays stale, and its verdict reports
// that.
func (r *signalBuilder) buildFromAlert(item any, received time.Time) mappedSignal {
	alert, ok := item.(map[string]any)
	if !ok {
		r.reject("alerts", "an alert is not a JSON object", "send an unmodified Alertmanager webhook payload")
		return r.result()
	}
	// Add empty maps for these optional fields, so that expressions can access them.
	for _, key := range []string{"labels", "annotations"} {
		if _, ok := alert[key].(map[string]any); !ok && alert[key] == nil {
			alert[key] = map[string]any{}
		}
	}
	id, _ := alert["fingerprint"].(string)
	if labels, _ := alert["labels"].(map[string]any); id == "" && len(labels) > 0 {
		// fmt prints a map in key order, so the hash is stable.
		sum := sha256.Sum256([]byte(fmt.Sprint(labels)))
		id = hex.EncodeToString(sum[:8])
	}
	if id == "" {
		r.reject("fingerprint", "it is missing", "send an unmodified Alertmanager webhook payload")
	}
	starts := r.alertTime(alert, "startsAt", received)
	s := &pb.Signal{AttackId: id, Kind: pb.SignalKind_SIGNAL_KIND_START, Drill: r.readBool(fieldDrill)}
	s.Seq = uint64(max(starts.UnixNano(), 0) + max(received.Sub(starts).Milliseconds(), 0))
	switch status, _ := alert["status"].(string); status {
	case "firing":
	case "resolved":
		ends := r.alertTime(alert, "endsAt", received)
		s.Kind = pb.SignalKind_SIGNAL_KIND_END
		s.Seq = uint64(max(ends.UnixNano(), starts.Add(time.Second).UnixNano(), 0))
		return r.result(s)
	default:
		r.reject("status", fmt.Sprintf("%q is not firing or resolved", spelling.Short(status)), "send an unmodified Alertmanager webhook payload")
		return r.result()
	}
	s.DetectedAt = timestamppb.New(starts)
	r.readAttackDetails(s)
	latest := proto.CloneOf(s)
	latest.Seq = 0 // A signal without a sequence number is applied in the order of arrival.
	return r.result(s, latest)
}

// alertTime returns the timestamp in alert[key]. If that is invalid or implausible, it records a
// warning and returns now.
func (r *signalBuilder) alertTime(alert map[string]any, key string, now time.Time) time.Time {
	text, _ := alert[key].(string)
	t, err := time.Parse(time.RFC3339Nano, text)
	switch {
	case err != nil:
		r.warn(key, fmt.Sprintf("%q is not an RFC 3339 time", spelling.Short(text)), "send an unmodified Alertmanager webhook payload")
	case t.Before(time.Unix(0, 0)), t.After(now.Add(maxClockAhead)):
		r.warn(key, fmt.Sprintf("%s is in the future or before 1970", t.Format(time.RFC3339)), "synchronize the clocks of the sender and this node")
	default:
		return t
	}
	return now
}
