package notify

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestPostOmitsSecretsThatReceiverRepeats(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.Error(w, fmt.Sprint("Cannot POST ", r.URL, " with ", r.Header.Get("Authorization")), http.StatusNotFound)
	}))
	defer server.Close()
	n := &Notifier{deps: Deps{Client: server.Client()}}
	err := n.post(t.Context(), Receiver{URL: server.URL + "/hunter1?a=b&key=hunter2", Token: "hunter3"}, nil)
	if err == nil || !strings.Contains(err.Error(), "Cannot POST") || strings.Contains(err.Error(), "hunter") {
		t.Errorf("post() = %v, want the receiver's message without secrets", err)
	}
}
