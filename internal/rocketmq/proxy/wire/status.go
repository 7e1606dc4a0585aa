package wire

import (
	"errors"
	"fmt"
)

// Code is the code of a proxy's answer.
type Code int

// The codes (apache.rocketmq.v2.Code) that callers tell apart.
const (
	CodeOK                  Code = 20000
	CodeIllegalTopic        Code = 40002
	CodeIllegalTag          Code = 40004
	CodeIllegalKey          Code = 40005
	CodeIllegalGroup        Code = 40006
	CodeIllegalProperty     Code = 40007
	CodeIllegalMessageID    Code = 40009
	CodeIllegalDeliveryTime Code = 40012
	CodeTypeConflict        Code = 40014 // the topic takes no messages of this type
	CodeCorrupted           Code = 40016
	CodeUnauthorized        Code = 40100
	CodePaymentRequired     Code = 40200
	CodeForbidden           Code = 40300
	CodeTopicNotFound       Code = 40402
	CodeTooLarge            Code = 41300
	CodeBodyTooLarge        Code = 41301
	CodeTooManyRequests     Code = 42900
	CodePropertiesTooLarge  Code = 43101
	CodeHANotAvailable      Code = 50002 // stored, and no slave could take it
	CodeNotImplemented      Code = 50100
	CodeProxyTimeout        Code = 50400
	CodeMasterPersistence   Code = 50401 // stored, and not flushed to disk in time
	CodeSlavePersistence    Code = 50402 // stored, and no slave has confirmed it in time
)

// ErrNotSent says that not one byte of a request has reached the proxy.
var ErrNotSent = errors.New("not sent")

// StatusError is a proxy's answer with a status other than OK.
type StatusError struct {
	Code    Code
	Message string // the proxy's error text, which may contain internal network addresses
}

// Error returns code and message, for the log.
func (e *StatusError) Error() string {
	return fmt.Sprintf("the proxy answered %d: %s", e.Code, e.Message)
}

// readStatus reads a Status, and returns nil for a success.
func readStatus(message []byte) error {
	var e StatusError
	err := readFields(message, func(field uint64, bytes []byte, number int64) error {
		switch field {
		case 1:
			e.Code = Code(number)
		case 2:
			e.Message = string(bytes)
		}
		return nil
	})
	if err != nil || e.Code == CodeOK {
		return err
	}

	return &e
}

var errNoStatus = errors.New("the proxy's answer has no status")

// readAnswerStatus reads the Status in an answer's first field, and returns nil
// for a success.
func readAnswerStatus(answer []byte) error {
	status := errNoStatus
	err := readFields(answer, func(field uint64, bytes []byte, _ int64) error {
		if field == 1 {
			status = readStatus(bytes)
		}
		return nil
	})

	return firstError(err, status)
}
