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

export interface AppNotes {
  id: string;
  name: string;
  body: string;
}
export interface AppNotesNew {
  id?: string;
  name: string;
  body: string;
}

export interface AppPassages {
  id: string;
  note: string;
  body: string;
  model: string | null;
  embedding: number[] | null;
}
export interface AppPassagesNew {
  id?: string;
  note: string;
  body: string;
  model?: string | null;
  embedding?: number[] | null;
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
  stopped: boolean;
}
export interface AppRepliesNew {
  question: string;
  body: string;
  error?: string | null;
  stopped?: boolean;
}

export interface AppSearchNotesRow {
  name: string | null;
  body: string | null;
}

/** The row type and the insert type of each table. */
export interface Schema {
  'app.conversations': { row: AppConversations; new: AppConversationsNew };
  'app.memories': { row: AppMemories; new: AppMemoriesNew };
  'app.notes': { row: AppNotes; new: AppNotesNew };
  'app.passages': { row: AppPassages; new: AppPassagesNew };
  'app.questions': { row: AppQuestions; new: AppQuestionsNew };
  'app.replies': { row: AppReplies; new: AppRepliesNew };
  'app.ask()': { row: { result: string | null }; new: { chat: string | null; question: string | null; } };
  'app.retry()': { row: { result: unknown | null }; new: { question_id: string | null; } };
  'app.search_notes()': { row: { rows: AppSearchNotesRow[] }; new: { words: string | null; model_name: string | null; meaning: unknown | null; } };
  'app.stop()': { row: { result: unknown | null }; new: { question_id: string | null; } };
}
