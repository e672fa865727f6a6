package notify

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/tidegate/tidegate/internal/lib/signing"
	"github.com/tidegate/tidegate/internal/lib/skew"
)

// resolutionMargin is how far the end of a resolved alert is dated back. Alertmanager ignores an
// earlier end that still lies in its future, and its clock may be behind by this much unnoticed.
const resolutionMargin = skew.Tolerance + time.Second

// receiver is a Receiver with the state of the deliveries to it.
type receiver struct {
	Receiver
	clock   skew.Clock
	failing bool // true if it did not accept the last alerts
	// resolved holds the resolutions that it has not accepted yet, by fingerprint.
	resolved map[string]Alert
	// timeout replaces postTimeout unless it is zero.
	timeout time.Duration
	// hidesResponse is true if errors must not quote the body of a response.
	hidesResponse bool
}

// postToReceivers posts the firing alerts and the resolutions to all receivers concurrently. A
// receiver that fails gets its resolutions again with the next call, unless they fire again or it
// has let them expire by then.
func (n *Notifier) postToReceivers(ctx context.Context, firing, resolved map[string]Alert) {
	var posts sync.WaitGroup
	for _, to := range n.receivers {
		now := n.deps.Now()
		maps.Copy(to.resolved, resolved)
		maps.DeleteFunc(to.resolved, func(fingerprint string, a Alert) bool {
			_, fires := firing[fingerprint]
			return fires || now.Sub(a.EndsAt) > alertTTL
		})
		alerts := slices.Collect(maps.Values(firing))
		for _, a := range to.resolved {
			a.EndsAt = skew.Rebase(a.EndsAt, now).Add(-resolutionMargin)
			alerts = append(alerts, a)
		}
		if len(alerts) > 0 {
			posts.Go(func() { n.deliverAndRecord(ctx, to, alerts) })
		}
	}
	posts.Wait()
}

// deliverAndRecord posts alerts to one receiver, and records whether it has accepted them.
func (n *Notifier) deliverAndRecord(ctx context.Context, to *receiver, alerts []Alert) {
	err := n.deliver(ctx, to, alerts)
	switch {
	case ctx.Err() != nil:
		return
	case err != nil && !to.failing:
		n.deps.Logger.Warn("cannot deliver alerts to receiver", "receiver", to.host(), "error", err)
	case err == nil && to.failing:
		n.deps.Logger.Info("alert delivery to receiver restored", "receiver", to.host())
	}
	to.failing = err != nil
	if to.failing {
		return
	}
	clear(to.resolved)
	forCluster := slices.ContainsFunc(alerts, func(a Alert) bool { return a.Labels["node"] == "" })
	if forCluster && to.isAlertmanager() {
		n.deliveredAt.Store(new(time.Now()))
	}
}

func (n *Notifier) hasFailingReceiver() bool {
	return slices.ContainsFunc(n.receivers, func(to *receiver) bool { return to.failing })
}

// deliver posts alerts with their times on the receiver's clock, by which it decides whether they
// still fire. If the response shows that the estimate of that clock was wrong, deliver posts them
// again.
func (n *Notifier) deliver(ctx context.Context, to *receiver, alerts []Alert) (err error) {
	for range 2 {
		offset := to.clock.Offset()
		var body []byte
		if body, err = encodeAlerts(alerts, n.deps.Now(), offset); err != nil {
			return err
		}
		if err = n.post(context.WithValue(ctx, clockOffsetKey{}, offset), to, body); to.clock.Offset() == offset {
			break
		}
	}
	return err
}

// encodeAlerts returns the body of a request to a receiver whose clock is ahead by offset.
func encodeAlerts(alerts []Alert, now time.Time, offset time.Duration) ([]byte, error) {
	alerts = slices.Clone(alerts)
	for i := range alerts {
		a := &alerts[i]
		a.StartsAt = skew.Rebase(a.StartsAt, now).Add(offset).Round(0)
		a.EndsAt = a.EndsAt.Add(offset).Round(0)
		if a.StartsAt.After(a.EndsAt) {
			a.StartsAt = a.EndsAt // Alertmanager refuses an alert that ends before it starts.
		}
	}
	body, err := json.Marshal(alerts)
	if err != nil {
		return nil, fmt.Errorf("cannot encode alerts: %w", err)
	}
	return body, nil
}

// post sends one request to a receiver, and observes the receiver's clock in the response.
func (n *Notifier) post(ctx context.Context, to *receiver, body []byte) error {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(to.timeout, postTimeout))
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, to.URL, bytes.NewReader(body))
	if err != nil {
		return fmt.Errorf("cannot create the HTTP request: %w", err)
	}
	req.Header.Set("Content-Type", "application/json")
	if to.Token != "" {
		req.Header.Set("Authorization", "Bearer "+to.Token)
	}
	if to.User != "" {
		req.SetBasicAuth(to.User, to.Password)
	}
	sent := n.deps.Now()
	if to.Key != "" {
		stamp := strconv.FormatFloat(float64(sent.Add(to.clock.Offset()).UnixNano())/1e9, 'f', 6, 64)
		req.Header.Set(signing.TimestampHeader, stamp)
		req.Header.Set(signing.SignatureHeader, signing.Sign([]byte(to.Key), stamp, body))
	}
	resp, err := n.deps.Client.Do(req)
	if withURL, ok := errors.AsType[*url.Error](err); ok {
		return withURL.Err // The path and query of a webhook may hold a secret.
	}
	if err != nil {
		return fmt.Errorf("cannot send alerts: %w", err)
	}
	defer func() { _ = resp.Body.Close() }() // The relevant part of the body has been read by then.
	to.clock.ObserveDate(resp.Header.Get("Date"), sent, n.deps.Now())
	if resp.StatusCode/100 != 2 {
		if to.hidesResponse {
			return fmt.Errorf("the receiver returned %d %s", resp.StatusCode, http.StatusText(resp.StatusCode))
		}
		text, err := io.ReadAll(io.LimitReader(resp.Body, maxErrorBody))
		return errors.Join(fmt.Errorf("the receiver returned %s: %.200s", resp.Status, withoutSecrets(string(text), req)), err)
	}
	return nil
}
