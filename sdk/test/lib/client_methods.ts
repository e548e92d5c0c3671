// The methods of a client that neither take nor generate SQL, in alphabetical order.
export const WITHOUT_SQL = `accessToken changeEmail changePassword confirmEmail confirmEmailChange connect currentUser
  deleteAccount disconnect forgotPassword getAuthType getLastSeqId getLastVersionId
  getReconnectAttempts getSubscriptionCount getSubscriptions initialize isConnected isReconnecting
  isSubscribedTo login loginAnonymously logout onConnect onDisconnect onError onReceive onSend
  onUser refreshToken requestNextBatch resetPassword setAutoReconnect setLogLevel setLogListener
  setMaxReconnectAttempts setReconnectDelay shutdown signUp unsubscribe unsubscribeAll updateUser
  wrapRow`;
