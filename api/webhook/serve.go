package webhook

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/gateway"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// ServeHTTP handles one webhook request. Once the signals are evaluated, it responds with a
// ReportResponse that holds one verdict per signal, with the status from httpStatusFor. Other
// failures use the API's standard error format. All retryable failures use status 503, because
// Alertmanager does not retry after a 4xx status.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	rec := &recorder{ResponseWriter: w, code: http.StatusOK}
	name := "unknown"
	one, ok := h.named(r)
	switch {
	case !ok:
		gateway.WriteError(rec, status.New(codes.NotFound, "there is no such webhook"))
	case r.Method != http.MethodPost:
		name = one.Name
		gateway.WriteError(rec, status.New(codes.Unimplemented, "a webhook takes POST"))
	default:
		name = one.Name
		if err := h.serve(rec, r, one); err != nil {
			st := status.Convert(err)
			gateway.WriteError(rec, st)
			if c := st.Code(); h.deps.Refused != nil && (c == codes.Unauthenticated || c == codes.PermissionDenied) {
				h.deps.Refused("webhook/"+name, c.String())
			}
			h.deps.Logger.LogAttrs(r.Context(), slog.LevelDebug, "webhook refused", slog.String("webhook", name), slog.String("code", st.Code().String()), slog.String("answer", api.WithoutValues(st.Message())))
		}
	}
	h.metrics.WithLabelValues(name, strconv.Itoa(rec.code)).Inc()
}

// statusRecorder records the HTTP status code of a response.
type recorder struct {
	http.ResponseWriter
	code int
}

// Unwrap returns the underlying ResponseWriter, for use by http.ResponseController.
func (r *recorder) Unwrap() http.ResponseWriter { return r.ResponseWriter }

// WriteHeader implements http.ResponseWriter.
func (r *recorder) WriteHeader(code int) {
	r.code = code
	r.ResponseWriter.WriteHeader(code)
}

// serve authenticates a request, applies the webhook's limits and reports the signals. It rejects
// an unauthenticated request before reading the body or, with HMAC, before decoding it. Such
// requests do not count against the source's rate limit.
func (h *Handler) serve(w http.ResponseWriter, r *http.Request, one *hook) error {
	received := h.deps.Now()
	p := proof{}
	state, err := h.before(r, one, &p, received)
	if err != nil {
		return err
	}
	if one.Proof != HMAC {
		err = one.spend(received)
	}
	if err != nil {
		return err
	}
	body, err := one.readBody(w, r)
	if err != nil {
		return err
	}
	if one.Proof == HMAC {
		if err := one.secret.verify(&p, body); err != nil {
			return err
		}
		if err := one.spend(received); err != nil {
			return err
		}
	}
	gateway.Known(r, auth.Identity{Role: auth.Detector, Name: one.Source})
	release, ok := one.slot(r.Context())
	if !ok {
		return unavailable("too many requests to webhook "+one.Name+" are being judged", time.Second)
	}
	defer release()
	if one.Proof != HMAC {
		_, err := h.report(r.Context(), w, one, state, body, received)
		return err
	}
	if err := one.secret.claim(&p, received); err != nil {
		return err
	}
	judged := false
	defer func() { one.secret.settle(&p, judged) }()
	// Use the signed timestamp, which is the same on every node that receives the request.
	judged, err = h.report(r.Context(), w, one, state, body, p.at)
	return err
}

// authenticateBeforeBody performs the authentication steps that do not need the body. For HMAC it
// only parses the headers into p. It returns the TLS state if the request was authenticated by a
// certificate, and nil otherwise.
func (h *Handler) before(r *http.Request, one *hook, p *proof, now time.Time) (*tls.ConnectionState, error) {
	switch one.Proof {
	case Bearer:
		return nil, one.secret.bearer(r.Header)
	case HMAC:
		return nil, one.secret.read(r.Header, now, p)
	case Certificate:
	}
	if r.TLS == nil || len(r.TLS.VerifiedChains) == 0 {
		return nil, status.Errorf(codes.Unauthenticated, "webhook %s takes a client certificate of detector/%s", one.Name, one.Source)
	}
	id, err := auth.FromCertificate(r.TLS.VerifiedChains[0][0], h.cluster)
	if err != nil {
		return nil, status.Error(codes.Unauthenticated, err.Error())
	}
	if id != (auth.Identity{Role: auth.Detector, Name: one.Source}) {
		return nil, status.Errorf(codes.PermissionDenied, "%s may not post to webhook %s: it takes a certificate of detector/%s", id, one.Name, one.Source)
	}
	return r.TLS, nil
}

// checkRateLimit counts an authenticated request against the webhook's rate limit, and returns a
// retryable error if the limit is exceeded.
func (h *hook) spend(now time.Time) error {
	if wait := h.limit.take(now); wait > 0 {
		return unavailable(fmt.Sprintf("webhook %s takes %v requests a second", h.Name, h.PerSecond), wait)
	}
	return nil
}

// report converts the body into signals, submits them and writes the response. processed is false
// if the sender should retry the request.
func (h *Handler) report(ctx context.Context, w http.ResponseWriter, one *hook, state *tls.ConnectionState, body []byte, at time.Time) (judged bool, err error) {
	things, err := one.mapping.read(ctx, body, at)
	if err != nil {
		return true, err
	}
	client, done, err := h.client(one, state)
	if err != nil {
		return false, err
	}
	defer done()
	verdicts := make([]*pb.Verdict, len(things))
	if err := judge(ctx, client, things, verdicts); err != nil {
		return false, repeatable(err)
	}
	h.say(ctx, one, things, verdicts)
	out, err := protojson.MarshalOptions{UseProtoNames: true, EmitUnpopulated: true}.Marshal(&pb.ReportResponse{Verdicts: verdicts})
	if err != nil {
		return true, err
	}
	code, wait := statusOf(one.Kind, verdicts)
	if wait > 0 {
		w.Header().Set("Retry-After", strconv.Itoa(int((wait+time.Second-1)/time.Second)))
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_, _ = w.Write(out) // A write error means that the client has disconnected.
	return wait == 0, nil
}

// attachWarnings adds each signal's mapping warnings to its verdict. It logs the first problem and
// the number of affected signals.
func (h *Handler) say(ctx context.Context, one *hook, things []thing, verdicts []*pb.Verdict) {
	first, count := "", 0
	for i, v := range verdicts {
		problem := things[i].caution
		if problem != "" {
			v.Caution = strings.TrimPrefix(v.GetCaution()+"; "+problem, "; ")
		}
		if len(v.GetViolations()) > 0 {
			problem = v.GetText()
		}
		if problem != "" {
			first = cmp.Or(first, problem)
			count++
		}
	}
	if count > 0 {
		h.deps.Logger.WarnContext(ctx, "webhook cannot be read in full", "webhook", one.Name, "signals", len(verdicts), "affected", count, "problem", api.WithoutValues(first))
	}
}

// httpStatusFor returns the HTTP status for the verdicts. If any signal must be retried, it returns
// 503 and the retry delay. The retry evaluates the other signals again, with the same result.
//
// A malformed signal yields 400, to alert the sender's author. The exception is an Alertmanager
// group that also has valid alerts. Alertmanager treats any status but 200 as an undelivered
// notification, and would then never report the end of the valid alerts.
func statusOf(kind Kind, verdicts []*pb.Verdict) (code int, wait time.Duration) {
	unread := 0
	for _, v := range verdicts {
		if len(v.GetViolations()) > 0 {
			unread++
		}
		if v.GetKind() == pb.VerdictKind_VERDICT_KIND_RETRY {
			wait = max(wait, v.GetRetryAfter().AsDuration(), time.Second)
		}
	}
	switch {
	case wait > 0:
		return http.StatusServiceUnavailable, wait
	case unread == 0, kind == Alertmanager && unread < len(verdicts):
		return http.StatusOK, 0
	default:
		return http.StatusBadRequest, 0
	}
}

// asRetryableError converts err to a retryable Unavailable error, unless it is an authentication,
// permission or invalid-argument error.
func repeatable(err error) error {
	switch status.Code(err) {
	case codes.PermissionDenied, codes.Unauthenticated, codes.InvalidArgument:
		return err
	default:
		return unavailable(status.Convert(err).Message(), time.Second)
	}
}

// reportSignals submits the signals in batches and stores one verdict per signal in verdicts.
// Malformed signals are not submitted.
func judge(ctx context.Context, client pb.SignalServiceClient, things []thing, verdicts []*pb.Verdict) error {
	var at []int
	for i, t := range things {
		if verdicts[i] = t.malformed; t.malformed == nil {
			at = append(at, i)
		}
	}
	for part := range slices.Chunk(at, api.MaxBatch) {
		if err := judgePart(ctx, client, things, part, verdicts); err != nil {
			return err
		}
	}
	return nil
}

// reportBatch submits the signals at the given indexes and stores their verdicts. If a signal is
// rejected as outdated, it submits the signal's next attempt, if there is one.
func judgePart(ctx context.Context, client pb.SignalServiceClient, things []thing, at []int, verdicts []*pb.Verdict) error {
	for form := 0; len(at) > 0; form++ {
		req := &pb.ReportRequest{}
		for _, i := range at {
			req.Signals = append(req.Signals, things[i].forms[form])
		}
		resp, err := client.Report(ctx, req)
		if err != nil {
			return err
		}
		if len(resp.GetVerdicts()) != len(at) {
			return status.Error(codes.Internal, "not every signal was answered")
		}
		var again []int
		for j, v := range resp.GetVerdicts() {
			verdicts[at[j]] = v
			if outdated(v) && form+1 < len(things[at[j]].forms) {
				again = append(again, at[j])
			}
		}
		at = again
	}
	return nil
}
