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
	"github.com/tidegate/tidegate/api/rest"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// ServeHTTP handles one webhook request. Once the signals are evaluated, it responds with a
// ReportResponse that holds one verdict per signal, with the status from httpStatusFor. Other
// failures use the API's standard error format. All retryable failures use status 503, because
// Alertmanager does not retry after a 4xx status.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	rec := &statusRecorder{ResponseWriter: w, code: http.StatusOK}
	name := "unknown"
	one, ok := h.hookFor(r)
	switch {
	case !ok:
		rest.WriteError(rec, status.New(codes.NotFound, "there is no such webhook"))
	case r.Method != http.MethodPost:
		name = one.Name
		rest.WriteError(rec, status.New(codes.Unimplemented, "a webhook accepts only POST"))
	default:
		name = one.Name
		if err := h.authenticateAndReport(rec, r, one); err != nil {
			st := status.Convert(err)
			rest.WriteError(rec, st)
			if c := st.Code(); h.deps.Refused != nil && (c == codes.Unauthenticated || c == codes.PermissionDenied) {
				h.deps.Refused("webhook/"+name, c.String())
			}
			h.deps.Logger.LogAttrs(r.Context(), slog.LevelDebug, "webhook refused", slog.String("webhook", name), slog.String("code", st.Code().String()), slog.String("answer", api.WithoutValues(st.Message())))
		}
	}
	h.metrics.WithLabelValues(name, strconv.Itoa(rec.code)).Inc()
}

// statusRecorder records the HTTP status code of a response.
type statusRecorder struct {
	http.ResponseWriter
	code int
}

// Unwrap returns the underlying ResponseWriter, for use by http.ResponseController.
func (r *statusRecorder) Unwrap() http.ResponseWriter { return r.ResponseWriter }

// WriteHeader implements http.ResponseWriter.
func (r *statusRecorder) WriteHeader(code int) {
	r.code = code
	r.ResponseWriter.WriteHeader(code)
}

// authenticateAndReport authenticates a request, applies the webhook's limits and reports the
// signals. It rejects an unauthenticated request before reading the body or, with HMAC, before
// decoding it. Such requests do not count against the source's rate limit.
func (h *Handler) authenticateAndReport(w http.ResponseWriter, r *http.Request, one *activeHook) error {
	received := h.deps.Now()
	p := requestSignature{}
	state, err := h.authenticateBeforeBody(r, one, &p, received)
	if err != nil {
		return err
	}
	if one.Proof != HMAC {
		err = one.checkRateLimit(h.deps.Now())
	}
	if err != nil {
		return err
	}
	body, err := one.readBody(w, r)
	if err != nil {
		return err
	}
	if one.Proof == HMAC {
		if err := one.secret.verifySignature(&p, body); err != nil {
			return err
		}
		if err := one.checkRateLimit(h.deps.Now()); err != nil {
			return err
		}
	}
	rest.Known(r, auth.Identity{Role: auth.Detector, Name: one.Source})
	release, ok := one.acquireSlot(r.Context())
	if !ok {
		return unavailableError("too many requests to webhook "+one.Name+" are in progress", time.Second)
	}
	defer release()
	if one.Proof != HMAC {
		_, err := h.reportAndRespond(r.Context(), w, one, state, body, received)
		return err
	}
	if err := one.secret.claimSignature(&p, received); err != nil {
		return err
	}
	processed := false
	defer func() { one.secret.finishSignatureClaim(&p, processed) }()
	// Use the signed timestamp, which is the same on every node that receives the request.
	processed, err = h.reportAndRespond(r.Context(), w, one, state, body, p.at)
	return err
}

// authenticateBeforeBody performs the authentication steps that do not need the body. For HMAC it
// only parses the headers into p. It returns the TLS state if the request was authenticated by a
// certificate, and nil otherwise.
func (h *Handler) authenticateBeforeBody(r *http.Request, one *activeHook, p *requestSignature, now time.Time) (*tls.ConnectionState, error) {
	switch one.Proof {
	case Bearer:
		return nil, one.secret.checkBearerToken(r.Header)
	case HMAC:
		return nil, one.secret.parseSignatureHeaders(r.Header, now, p)
	case Certificate:
	}
	if r.TLS == nil || len(r.TLS.VerifiedChains) == 0 {
		return nil, status.Errorf(codes.Unauthenticated, "webhook %s requires a client certificate of detector/%s", one.Name, one.Source)
	}
	id, err := auth.FromCertificate(r.TLS.VerifiedChains[0][0], h.cluster)
	if err != nil {
		return nil, status.Error(codes.Unauthenticated, err.Error())
	}
	if id != (auth.Identity{Role: auth.Detector, Name: one.Source}) {
		return nil, status.Errorf(codes.PermissionDenied, "%s may not post to webhook %s: it requires a certificate of detector/%s", id,
			one.Name, one.Source)
	}
	return r.TLS, nil
}

// checkRateLimit counts an authenticated request against the webhook's rate limit, and returns a
// retryable error if the limit is exceeded. The time must be current, because the limiter would
// count the period since an earlier time twice.
func (h *activeHook) checkRateLimit(now time.Time) error {
	if h.limit.AllowN(now, 1) {
		return nil
	}
	wait := time.Duration((1 - h.limit.TokensAt(now)) / h.PerSecond * float64(time.Second))
	return unavailableError(fmt.Sprintf("webhook %s is limited to %v requests per second", h.Name, h.PerSecond), max(wait, time.Millisecond))
}

// reportAndRespond converts the body into signals, submits them and writes the response. The result
// named processed is false if the sender should retry the request.
func (h *Handler) reportAndRespond(ctx context.Context, w http.ResponseWriter, one *activeHook, state *tls.ConnectionState, body []byte, at time.Time) (processed bool, err error) {
	signals, err := one.mapping.mapBody(ctx, body, at)
	if err != nil {
		return true, err
	}
	client, done, err := h.signalClient(one, state)
	if err != nil {
		return false, err
	}
	defer done()
	verdicts := make([]*pb.Verdict, len(signals))
	if err := reportSignals(ctx, client, signals, verdicts); err != nil {
		return false, asRetryableError(err)
	}
	h.attachWarnings(ctx, one, signals, verdicts)
	out, err := protojson.MarshalOptions{UseProtoNames: true, EmitUnpopulated: true}.Marshal(&pb.ReportResponse{Verdicts: verdicts})
	if err != nil {
		return true, err
	}
	code, wait := httpStatusFor(one.Kind, verdicts)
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
func (h *Handler) attachWarnings(ctx context.Context, one *activeHook, signals []mappedSignal, verdicts []*pb.Verdict) {
	first, count := "", 0
	for i, v := range verdicts {
		problem := signals[i].caution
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
		h.deps.Logger.WarnContext(ctx, "webhook request has unreadable values", "webhook", one.Name, "signals", len(verdicts),
			"affected", count, "problem", api.WithoutValues(first))
	}
}

// httpStatusFor returns the HTTP status for the verdicts. If any signal must be retried, it returns
// 503 and the retry delay. The retry evaluates the other signals again, with the same result.
//
// A malformed signal yields 400, so that whoever maintains the sender notices the problem. The
// exception is an Alertmanager group that also has valid alerts. Alertmanager treats any status but
// 200 as an undelivered notification, and would then never report the end of the valid alerts.
func httpStatusFor(kind Kind, verdicts []*pb.Verdict) (code int, wait time.Duration) {
	invalid := 0
	for _, v := range verdicts {
		if len(v.GetViolations()) > 0 {
			invalid++
		}
		if v.GetKind() == pb.VerdictKind_VERDICT_KIND_RETRY {
			wait = max(wait, v.GetRetryAfter().AsDuration(), time.Second)
		}
	}
	switch {
	case wait > 0:
		return http.StatusServiceUnavailable, wait
	case invalid == 0, kind == Alertmanager && invalid < len(verdicts):
		return http.StatusOK, 0
	default:
		return http.StatusBadRequest, 0
	}
}

// asRetryableError converts err to a retryable Unavailable error, unless it is an authentication,
// permission or invalid-argument error.
func asRetryableError(err error) error {
	switch status.Code(err) {
	case codes.PermissionDenied, codes.Unauthenticated, codes.InvalidArgument:
		return err
	default:
		return unavailableError(status.Convert(err).Message(), time.Second)
	}
}

// reportSignals submits the signals in batches and stores one verdict per signal in verdicts.
// A malformed item keeps that verdict even if a part of it is submitted, unless it must be retried.
func reportSignals(ctx context.Context, client pb.SignalServiceClient, signals []mappedSignal, verdicts []*pb.Verdict) error {
	var at []int
	for i, t := range signals {
		if len(t.attempts) > 0 {
			at = append(at, i)
		}
	}
	for part := range slices.Chunk(at, api.MaxBatch) {
		if err := reportBatch(ctx, client, signals, part, verdicts); err != nil {
			return err
		}
	}
	for i, t := range signals {
		if t.malformed != nil && verdicts[i].GetKind() != pb.VerdictKind_VERDICT_KIND_RETRY {
			verdicts[i] = t.malformed
		}
	}
	return nil
}

// reportBatch submits the signals at the given indexes and stores their verdicts. If a signal is
// rejected as outdated, it submits the next version in mappedSignal.attempts, if there is one.
func reportBatch(ctx context.Context, client pb.SignalServiceClient, signals []mappedSignal, indexes []int, verdicts []*pb.Verdict) error {
	for form := 0; len(indexes) > 0; form++ {
		req := &pb.ReportRequest{}
		for _, i := range indexes {
			req.Signals = append(req.Signals, signals[i].attempts[form])
		}
		resp, err := client.Report(ctx, req)
		if err != nil {
			return err
		}
		if len(resp.GetVerdicts()) != len(indexes) {
			return status.Error(codes.Internal, "the API did not return a verdict for every signal")
		}
		var again []int
		for j, v := range resp.GetVerdicts() {
			verdicts[indexes[j]] = v
			if isStaleSequenceVerdict(v) && form+1 < len(signals[indexes[j]].attempts) {
				again = append(again, indexes[j])
			}
		}
		indexes = again
	}
	return nil
}
