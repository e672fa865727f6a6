package mail

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/wneessen/go-mail"

	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// smtpTimeout is the timeout for connecting, and for each email. It is long because servers may
	// delay their greeting, and scan an email before they reply.
	smtpTimeout = 2 * time.Minute
)

// sendBatch submits emails to the server over one connection, and records their outcomes in
// batches. It stops early after maxSendTime, or if the connection or the recording fails.
func (s *Sender) sendBatch(ctx context.Context, st *policy.State, letters []*customerMail) {
	began := time.Now()
	s.skipDNS = false
	c, hangUp, err := s.dial(ctx)
	if err != nil {
		s.token = nil
		s.recordServerFailure(ctx, err)
		for _, l := range letters {
			s.recordDelay(l, began, err)
		}
		return
	}
	defer hangUp()
	connected, recorded := time.Now(), time.Now()
	for _, l := range letters {
		if len(s.unrecorded) >= maxBatch || time.Since(recorded) > batchTime {
			s.recordOutcomes(ctx)
			if len(s.unrecorded) > 0 {
				// Recording failed, so this node may no longer be the leader.
				return
			}
			recorded = time.Now()
		}
		if time.Since(connected) > maxSendTime || ctx.Err() != nil {
			return
		}
		msg, err := s.buildMessage(st, l)
		if err == nil {
			// The lookup comes first, so that it does not delay the recording of a sent email.
			attacked := s.attackedMailServer(ctx, st, l.to)
			if err = c.Send(msg); msg.IsDelivered() {
				// The email counts as delivered even if the server fails immediately afterwards.
				s.unrecorded = append(s.unrecorded, s.acceptedOutcome(l, attacked))
				s.recordAttempt(l, began, nil)
				s.recordServerSuccess()
				continue
			}
		}
		refused, isRefusal := errors.AsType[*mail.SendError](err)
		switch {
		case err == nil || isRefusal && refused.ErrorCode() == 0: // The connection was lost.
			s.recordDelay(l, began, err)
			s.mailBackoffs[l.id] = s.mailBackoffs[l.id].next(time.Now(), err)
			s.recordServerFailure(ctx, err)
			return
		case !isRefusal || isInvalidRecipient(refused):
			s.recordAttempt(l, began, err)
			s.unrecorded = append(s.unrecorded, l.failedOutcome(smtpErrorText(err)))
		default:
			s.recordDelay(l, began, err)
			if s.mailBackoffs[l.id].err == nil {
				s.deps.Logger.Warn("mail server did not accept an email to a customer", "customer", l.customer.ID, "to", l.to, "error", smtpErrorText(err))
			}
			s.mailBackoffs[l.id] = s.mailBackoffs[l.id].next(time.Now(), err)
		}
	}
}

// smtpErrorText returns the server's reply from an SMTP error, without the text that the library
// adds around it.
func smtpErrorText(err error) string {
	text, _, _ := strings.Cut(err.Error(), ", affected ")
	if _, reply, ok := strings.Cut(text, " command: "); ok {
		text = reply
	}
	return strings.ReplaceAll(text, `"`, "")
}

func (s *Sender) recordServerFailure(ctx context.Context, err error) {
	if ctx.Err() != nil {
		return
	}
	if s.serverBackoff.err == nil {
		s.deps.Logger.Warn("mail server unavailable; customer emails are delayed", "server", s.cfg.Server, "error", err)
	}
	s.serverBackoff = s.serverBackoff.next(time.Now(), err)
}

func (s *Sender) recordServerSuccess() {
	if s.serverBackoff.err != nil {
		s.deps.Logger.Info("mail server accepts email again", "server", s.cfg.Server)
	}
	s.serverBackoff = backoff{}
}

// dial connects to the mail server and authenticates. On success, the caller must call hangUp.
func (s *Sender) dial(ctx context.Context) (c *mail.Client, hangUp func(), err error) {
	if s.cfg.Unusable != "" {
		return nil, nil, fmt.Errorf("cannot use mail server %q: %s", s.cfg.Server, s.cfg.Unusable)
	}
	host, port, err := net.SplitHostPort(s.cfg.Server)
	if err != nil {
		return nil, nil, fmt.Errorf("cannot use mail server %q: %w", s.cfg.Server, err)
	}
	number, err := strconv.Atoi(port)
	if err != nil {
		return nil, nil, fmt.Errorf("cannot use port %q: %w", port, err)
	}
	encryption, auth := mail.TLSMandatory, []mail.SMTPAuthType{mail.SMTPAuthSCRAMSHA256, mail.SMTPAuthPlain, mail.SMTPAuthLogin}
	mode := s.cfg.tlsMode(host, number)
	secure, err := s.cfg.tlsConfig(host)
	if err != nil {
		return nil, nil, err
	}
	if mode == NoTLS {
		encryption, auth = mail.NoTLS, []mail.SMTPAuthType{mail.SMTPAuthPlainNoEnc, mail.SMTPAuthLoginNoEnc}
	}
	closeConn := func() {}
	options := []mail.Option{
		mail.WithTimeout(smtpTimeout), mail.WithTLSPolicy(encryption), mail.WithTLSConfig(secure), mail.WithPort(number),
		mail.WithDialContextFunc(func(dialCtx context.Context, network, address string) (net.Conn, error) {
			conn, err := s.deps.Dial(dialCtx, network, address)
			if err != nil {
				return nil, err
			}
			// Closing the connection aborts the operation in progress.
			stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
			closeConn = func() {
				stop()
				_ = conn.Close() // The error is irrelevant, because no reply is outstanding.
			}
			if mode == ImplicitTLS {
				return tls.Client(conn, secure), nil
			}
			return conn, nil
		}),
	}
	if mode == ImplicitTLS {
		options = append(options, mail.WithSSL())
	}
	if s.cfg.EHLO != "" {
		options = append(options, mail.WithHELO(s.cfg.EHLO))
	}
	if s.cfg.OAuth != nil {
		token, err := s.accessToken(ctx)
		if err != nil {
			return nil, nil, err
		}
		options = append(options, mail.WithSMTPAuth(mail.SMTPAuthXOAUTH2), mail.WithUsername(s.cfg.User), mail.WithPassword(token))
	} else if s.cfg.User != "" {
		options = append(options, mail.WithOpportunisticSMTPAuth(auth...), mail.WithUsername(s.cfg.User), mail.WithPassword(s.cfg.Password))
	}
	if c, err = mail.NewClient(host, options...); err == nil {
		err = c.DialWithContext(ctx)
	}
	if err != nil {
		closeConn() // The library leaves the connection open after an error.
		return nil, nil, fmt.Errorf("cannot use mail server %q: %w%s", s.cfg.Server, err, tlsAdvice(err))
	}
	return c, func() {
		_ = c.Close() // Close sends QUIT.
		closeConn()
	}, nil
}

// buildMessage renders and encodes an email. Its errors are permanent, so a retry would not help.
func (s *Sender) buildMessage(st *policy.State, l *customerMail) (*mail.Msg, error) {
	l.incident = s.incidentOf(l)
	t := s.cfg.Texts.renderMail(st, l, s.cfg.Zone, s.deps.Logger)
	m := Message{Text: t, To: l.to, ID: l.id}
	if l.incident != nil {
		m.References = ThreadReference(s.cfg.Cluster+" "+l.incident.GetId(), s.cfg.Domain())
	}
	if len(l.notices) > 0 {
		// filterSendable may have deferred some notices to a later email, so the ID is computed
		// again.
		m.ID = s.cfg.messageID(l.notices[0].Key(), l.to)
	}
	return s.cfg.encode(m)
}

// incidentOf returns the incident of the first mitigation in the email that has one, or nil.
func (s *Sender) incidentOf(l *customerMail) *pb.Incident {
	if s.deps.IncidentOf == nil {
		return nil
	}
	for _, w := range l.notices[:min(len(l.notices), maxListed)] {
		if one := s.deps.IncidentOf(w.Mitigation); one != nil {
			return one
		}
	}
	return nil
}
