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
	to := &receiver{Receiver: Receiver{URL: server.URL + "/hunter1?a=b&key=hunter2", Token: "hunter3"}}
	err := New(Config{}, Deps{}).post(t.Context(), to, nil)
	if err == nil || !strings.Contains(err.Error(), "Cannot POST") || strings.Contains(err.Error(), "hunter") {
		t.Errorf("post() = %v, want the receiver's message without secrets", err)
	}
}
