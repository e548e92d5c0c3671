// Written by `kalam types`; do not edit.

export interface AppConversations {
  id: string;
  title: string;
  updated_at: Date;
}
export interface AppConversationsNew {
  id: string;
  title: string;
  updated_at?: Date;
}

export interface AppMemories {
  id: string;
  body: string;
}
export interface AppMemoriesNew {
  id?: string;
  body: string;
}

export interface AppQuestions {
  id: string;
  conversation: string;
  body: string;
}
export interface AppQuestionsNew {
  id?: string;
  conversation: string;
  body: string;
}

export interface AppReplies {
  question: string;
  body: string;
  error: string | null;
}
export interface AppRepliesNew {
  question: string;
  body: string;
  error?: string | null;
}

/** The row type and the insert type of each table. */
export interface Schema {
  'app.conversations': { row: AppConversations; new: AppConversationsNew };
  'app.memories': { row: AppMemories; new: AppMemoriesNew };
  'app.questions': { row: AppQuestions; new: AppQuestionsNew };
  'app.replies': { row: AppReplies; new: AppRepliesNew };
  'app.ask()': { row: { result: string | null }; new: { chat: string | null; question: string | null; } };
}
